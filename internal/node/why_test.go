package node

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// TestWhyStalled: each of the workers that can wait for the disk for ever has a reason
// that names it.
func TestWhyStalled(t *testing.T) {
	self := cluster.MemberStatus{Member: cluster.Member{ID: 1, Name: "n1"}}
	dir, err := datadir.Open("/data", datadir.Options{FS: crashfs.New()})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	repairs, err := datadir.OpenDamageTracker(dir)
	if err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*member.View, *Node){
		"":              func(*member.View, *Node) {},
		"disk_stalled":  func(v *member.View, _ *Node) { v.Status.Members[0].DiskStalled = 5000 },
		"apply_stalled": func(v *member.View, _ *Node) { v.Status.Members[0].ApplyStalled = 20000 },
		"snapshot_slow": func(v *member.View, _ *Node) { v.SnapshotTime = 61 * time.Second },
		"disk_stalled ": func(_ *member.View, n *Node) { // the loop itself
			long := time.Now().Add(-time.Minute)
			n.ticked.began.Store(&long)
		},
	} {
		n := newNode(Config{Repairs: repairs, Room: fsys.NewRoom(), Logger: slog.New(slog.DiscardHandler)})
		v := &member.View{Stage: wire.InCluster}
		v.Status.Self, v.Status.Members = self.Member, []cluster.MemberStatus{self}
		change(v, n)
		n.live.Publish(v)
		got := ""
		for _, r := range diagnose.Why(n.state(v)) {
			got += r.Code
		}
		if got != strings.TrimSpace(want) {
			t.Errorf("reasons %q, want %q", got, want)
		}
	}
}
