package migration

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// save saves a snapshot as etcdctl does.
func (c cluster) save() string {
	t := c.t
	file := filepath.Join(t.TempDir(), "snapshot")
	stream := get(c.client("root").SnapshotWithVersion(t.Context()))(t).Snapshot
	defer stream.Close()
	must(t, os.WriteFile(file, get(io.ReadAll(stream))(t), 0o600))
	return file
}

func (c cluster) raiseAlarm(member uint64, kind pb.AlarmType) {
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: kind}
	get(pb.NewMaintenanceClient(c.client("root").ActiveConnection()).Alarm(c.t.Context(), alarm))(c.t)
}

func (c cluster) expectAlarm() {
	c.t.Helper()
	if alarms := get(c.client("root").AlarmList(c.t.Context()))(c.t).Alarms; len(alarms) != 1 || alarms[0].MemberID != 7 {
		c.t.Errorf("alarms %v, want NOSPACE of member 7", alarms)
	}
}

func TestMusterRestoresEtcd(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	compacted := etcd.fill()
	want := etcd.describe(compacted)
	etcd.raiseAlarm(7, pb.AlarmType_NOSPACE)
	muster.restore(etcd.save())
	same(t, muster.describe(compacted), want)
	muster.expectAlarm()

	must(t, etcd.Members[0].Stop(system.Patience))
	muster.restore(filepath.Join(etcd.Members[0].Dir, "member/snap/db"), "--skip-hash-check")
	same(t, muster.describe(compacted), want)
}

func TestEtcdRestoresMuster(t *testing.T) {
	t.Parallel()
	utl, etcd, muster := etcdutl(t), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	etcd.fill()
	compacted := muster.fill()
	muster.raiseAlarm(7, pb.AlarmType_NOSPACE)
	file, want := muster.save(), etcd.describe(compacted)
	hash := get(etcd.client("root").HashKV(t.Context(), etcd.list(), 0))(t)
	if out := run(t, utl, "snapshot", "status", file, "-w", "json"); !strings.Contains(out, fmt.Sprintf(`"revision":%d,`, hash.Header.Revision)) {
		t.Errorf("etcdutl snapshot status: %s", out)
	}
	etcd.restore(file)
	same(t, etcd.describe(compacted), want)
	etcd.expectAlarm()
	if got := get(etcd.client("root").HashKV(t.Context(), etcd.list(), 0))(t); got.Hash != hash.Hash {
		t.Errorf("the restored etcd has the hash %d, want %d", got.Hash, hash.Hash)
	}
	if *etcdDir == "" { // etcdutl 3.5 has no hashkv, and that of 3.6 panics if a key has a lease
		if out := run(t, utl, "hashkv", file); !strings.Contains(out, fmt.Sprint(hash.Hash)) {
			t.Errorf("etcdutl hashkv: %s, want %d", out, hash.Hash)
		}
	}
}

// A bumped revision has no change of a key, and must survive further snapshots all the same.
func TestBumpedRevision(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	etcd.fill()
	file, bumped := etcd.save(), get(etcd.client("root").Get(t.Context(), "k"))(t).Header.Revision+1000
	etcd.restore(file, "--bump-revision=1000", "--mark-compacted")
	muster.restore(file, "--revision-bump=1000", "--mark-compacted")
	want := etcd.describe(bumped)
	same(t, muster.describe(bumped), want)
	muster.restore(etcd.save())
	etcd.restore(muster.save())
	same(t, etcd.describe(bumped), want)
}
