package virtual

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// expectFormat gives the cluster time to switch. It then checks, for each host, that the feature, the commands that the
// host proposes and the files that it writes all have the given store format.
func expectFormat(t *testing.T, format int, hosts ...*servertest.Host) {
	t.Helper()
	time.Sleep(25 * time.Second)
	for _, h := range hosts {
		value := bytes.Repeat([]byte("value"), 60_000) // more than a memtable holds
		var plain atomic.Bool
		h.SetCommandHook(func(command []byte) []byte {
			plain.CompareAndSwap(false, bytes.Contains(command, value))
			return command
		})
		_, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("probe"), Value: value})
		check(t, err)
		time.Sleep(time.Second)
		if want := format == 2; requiresFormat2(h) != want || plain.Load() == want || h.HasBlobFile() != want {
			t.Fatalf("%s: feature: %t, compressed command: %t, blob file: %t; want format %d",
				h.Name, requiresFormat2(h), !plain.Load(), h.HasBlobFile(), format)
		}
	}
}

func requiresFormat2(h *servertest.Host) bool {
	return h.Server().Status().Features.Has(kv.FeatureFormat2)
}

func restartWithFormat(t *testing.T, c *servertest.Cluster, format int, hosts ...*servertest.Host) {
	for _, h := range hosts {
		h.Config.StoreFormat = format
		start(t, restarted(h))
		c.WaitReady(h)
	}
}

func TestNewClusterSwitchesFormatAtItsFirstLargeValue(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		putMany(t, hosts[0], "small", 1, 511)
		time.Sleep(15 * time.Second)
		if requiresFormat2(hosts[0]) {
			t.Fatal("the cluster has switched without a large value")
		}
		putMany(t, hosts[0], "large", 1, 512)
		expectFormat(t, 2, hosts...)
		restartWithFormat(t, c, 0, hosts[:2]...)
		restartWithFormat(t, c, 1, hosts[2]) // too late
		expectFormat(t, 2, hosts...)
	})
}

// An upgrade alone must not prevent a downgrade.
func TestOlderClusterSwitchesFormatOnlyOnRequest(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.StoreFormat = 1 }) // like 0.4.0, they write no mark
		for _, h := range hosts {
			check(t, h.Disk().Remove(servertest.DataDir+"/keeps-format-1"))
		}
		restartWithFormat(t, c, 0, hosts...)
		hosts = append(hosts, c.Add())
		start(t, hosts[3])
		putMany(t, hosts[0], "large", 1, 2000)
		expectFormat(t, 1, hosts...)
		restartWithFormat(t, c, 2, hosts[1])
		expectFormat(t, 2, hosts...)
	})
}

// The switch can't be undone, so it must not follow from one member's configuration that lacks the setting.
func TestOneMemberKeepsTheClusterOnFormat1(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		restartWithFormat(t, c, 1, hosts[2])
		restartWithFormat(t, c, 0, hosts[2])
		hosts[2].Kill()
		putMany(t, hosts[0], "large", 1, 2000)
		expectFormat(t, 1, hosts[:2]...)
		start(t, hosts[2])
		expectFormat(t, 1, hosts...)

		check(t, hosts[0].Server().Node().RemoveBelowFloor(t.Context(), hosts[2].Server().Status().Self.ID))
		restartWithFormat(t, c, 0, hosts[:2]...)
		expectFormat(t, 1, hosts[:2]...)
		restartWithFormat(t, c, 2, hosts[0])
		expectFormat(t, 2, hosts[:2]...)
	})
}

// A member that is down may come back with an earlier release.
func TestMemberThatIsDownDelaysTheFormatSwitch(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, follower, witness := foundWithWitness(c, nil)
		witness.Kill()
		putMany(t, leader, "large", 1, 2000)
		expectFormat(t, 1, leader, follower)
		start(t, witness)
		expectFormat(t, 2, leader, follower)
	})
}

func TestWhyExplainsADelayedFormatSwitch(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.StoreFormat = 1 })
		explains := func() bool {
			return slices.ContainsFunc(hosts[0].Server().Why(), func(r event.Reason) bool {
				return r.Code == reasoncode.StoreFormatPending && strings.Contains(r.Text, "member "+hosts[2].Name)
			})
		}
		hosts[2].Kill()
		restartWithFormat(t, c, 2, hosts[0])
		if expectFormat(t, 1, hosts[0]); !explains() {
			t.Errorf("while a member is down: %v", hosts[0].Server().Why())
		}
		start(t, hosts[2])
		if expectFormat(t, 2, hosts...); explains() {
			t.Error("the reason remains after the switch")
		}
	})
}

func TestMemberWithoutTheFeatureDelaysTheFormatSwitch(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		old, err := muster.Start(t.Context(), muster.Config{
			Name: "old", DataDir: t.TempDir(), Network: c.Net.Node("old"), PeerListen: "old:2380",
			Seeds: []string{hosts[0].PeerAddr()}, JoinOnly: true,
		}, kv.New(kv.Options{CacheBytes: 1 << 20}))
		check(t, err)
		defer old.Close()
		check(t, old.Ready(t.Context()))
		putMany(t, hosts[0], "large", 1, 2000)
		expectFormat(t, 1, hosts...)
		check(t, hosts[0].Server().Remove(t.Context(), old.Status().Self.ID))
		expectFormat(t, 2, hosts...)
	})
}

// Requiring store format 2 and adding a member both change the membership, and neither may block the other.
func TestNodesJoinDuringTheFormatSwitch(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		founder, voter, replica := c.Found(1, nil)[0], c.Add(), c.Add()
		replica.Config.Node.Role = cluster.ReadReplica
		founder.SetSyncDelay(100 * time.Millisecond)
		voter.Launch()
		replica.Launch()
		putMany(t, founder, "large", 1, 2000)
		expectFormat(t, 2, founder, voter, replica)
	})
}

// saveWithFormat2 returns a snapshot file of a cluster with store format 2, which has the key "probe".
func saveWithFormat2(t *testing.T, c *servertest.Cluster, format snapshot.Format) []byte {
	const path = servertest.SharedDir + "/saved"
	h := c.Found(1, func(h *servertest.Host) { h.Config.StoreFormat = 2 })[0]
	defer h.Kill()
	expectFormat(t, 2, h)
	_, err := (&snapshot.Download{Conn: h.Conn(), Format: format}).SaveAs(h.Context(), path, path)
	check(t, err)
	file, err := fsys.ReadFile(c.Shared, path)
	check(t, err)
	return file
}

func restoreFile(t *testing.T, file []byte, hosts ...*servertest.Host) {
	for _, h := range hosts {
		from := restore.Snapshot{File: bytes.NewReader(file)}
		_, err := restore.Run(h.Context(), from, servertest.DataDir, restore.Options{Name: h.Name})
		check(t, err)
	}
}

// A node that is restored alone founds its cluster in another way than several do.
func TestRestoredClusterSwitchesFormat(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		file := saveWithFormat2(t, c, snapshot.Etcd)
		for _, size := range []int{1, 3} {
			hosts := c.AddFounders(size)
			restoreFile(t, file, hosts...)
			start(t, hosts...)
			expectFormat(t, 2, hosts...)
		}
	})
}

// A node of 0.4.0 must not join a cluster whose snapshots have blob files, whatever format the operator asks for.
func TestRestoreOfBlobFilesRequiresFormat2(t *testing.T) {
	depth.NoRace(t)
	for format, want := range map[snapshot.Format]int{snapshot.Native: 2, snapshot.Etcd: 1} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			file := saveWithFormat2(t, c, format)
			hosts := c.AddFounders(3)
			restoreFile(t, file, hosts[:2]...) // the third starts empty
			for _, h := range hosts {
				h.Config.StoreFormat = 1
			}
			start(t, hosts...)
			c.WaitReady(hosts...)
			if n, err := count(t, hosts[2], "probe"); n != 1 {
				t.Errorf("%d keys are restored: %v", n, err)
			}
			expectFormat(t, want, hosts...)
		})
	}
}

func TestStatusShowsTheFormatAndHowFarBackTheClusterCanGo(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.StoreFormat = 1 })
		expect := func(format int, release string) {
			t.Helper()
			for _, h := range hosts {
				if st := h.Server().ClusterStatus(t.Context()); st.StoreFormat != format || st.OldestRelease != release {
					t.Errorf("%s has format %d and release %q, want %d and %s", h.Name, st.StoreFormat, st.OldestRelease, format, release)
				}
			}
		}
		expect(1, "0.1.0")
		check(t, hosts[0].Server().Node().Require(t.Context(), "prefix-quota"))
		check(t, hosts[0].Server().Node().Require(t.Context(), "backup"))
		expect(1, "0.4.0")
		restartWithFormat(t, c, 2, hosts[0])
		expectFormat(t, 2, hosts...)
		expect(2, "0.5.0")
	})
}
