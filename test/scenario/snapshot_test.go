package scenario_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

func smallLog(_ string, c *muster.Config) { c.SnapshotLogBytes = 8 << 10 }

// waitCompacted writes until the leader has compacted all log entries that exist
// now.
func waitCompacted(t *testing.T, c *mustertest.Cluster) *mustertest.Member {
	t.Helper()
	leader := c.Leader(t.Context())
	through := leader.Status().Last
	for i := 0; leader.Status().First <= through+1 && i < 100; i++ {
		proposeMany(t, leader, fmt.Sprint("fill", i), 10, 500)
		time.Sleep(100 * time.Millisecond)
	}
	if leader.Status().First <= through+1 {
		t.Fatalf("the log was never compacted\n%s", c.Describe())
	}
	return leader
}

// TestLogCompactedNeedsSnapshot checks that members that need compacted entries
// get a snapshot under load: a new member, one that was down, and one that has
// lost its log.
func TestLogCompactedNeedsSnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{Config: smallLog})
		away := follower(ctx, c)
		c.Crash(away.Name)
		waitCompacted(t, c)
		time.Sleep(time.Minute) // until no messages are queued on the leader's connections
		load := startLoad(c, 3)
		c.Start(away.Name)
		c.Ready(within(t, 20*time.Second), away.Name)
		n4 := c.Join(within(t, 20*time.Second), "n4")
		for _, m := range []*mustertest.Member{c.Member(away.Name), n4} {
			if !saw(m, "snapshot_installed") {
				t.Errorf("%s has installed no snapshot", m.Name)
			}
		}
		acked, failed := load.stop()
		c.Agree(ctx)
		checkAppliedOnce(t, c, acked...)
		checkNotApplied(t, c, failed)
		c.Restart()
		c.Ready(ctx)
		c.Agree(ctx)
		checkAppliedOnce(t, c, acked...)
	})
}

// TestSnapshotStreamCutOrReportLost checks that a snapshot arrives even if its
// connection is cut, its acknowledgement is lost, or the receiver restarts.
func TestSnapshotStreamCutOrReportLost(t *testing.T) {
	for _, harm := range []string{"cut", "report lost", "lost for long", "receiver restarts", "sender restarts"} {
		t.Run(harm, func(t *testing.T) {
			if harm != "cut" && harm != "report lost" {
				depth.Slow(t)
			}
			inVirtualTime(t, func(t *testing.T) { harmedSnapshot(t, harm) })
		})
	}
}

func harmedSnapshot(t *testing.T, harm string) {
	ctx := t.Context()
	c := startCluster(t, mustertest.Options{Config: func(name string, c *muster.Config) {
		c.SnapshotSendBytesPerSecond = 64 << 10
	}})
	proposeMany(t, c.Leader(ctx), "a", 8, 64<<10)
	leader := c.Leader(ctx)
	c.Start("n4")
	n4 := c.Member("n4")
	c.Until(ctx, "a snapshot is under way", func() bool { return n4.Saw("snapshot_receiving") })
	time.Sleep(time.Second)
	if n4.Saw("snapshot_installed") {
		t.Fatal("the snapshot was there already")
	}
	switch harm {
	case "cut":
		for range 3 {
			c.Cut(leader.Name, "n4")
			time.Sleep(time.Second)
		}
	case "report lost":
		c.Block("n4", leader.Name)
		time.Sleep(4 * time.Second)
		c.Heal()
	case "lost for long": // longer than the sender retries
		c.Isolate("n4")
		time.Sleep(5 * time.Minute)
		c.Heal()
	case "receiver restarts":
		c.Restart("n4")
		n4 = c.Member("n4")
	case "sender restarts":
		c.Restart(leader.Name)
	}
	c.Ready(within(t, time.Minute))
	c.Agree(ctx)
	if len(n4.Journal().Commands()) != 8 {
		t.Errorf("n4 has %d commands, want 8", len(n4.Journal().Commands()))
	}
	if harm == "cut" {
		checkResumed(t, n4)
	}
}

// checkResumed checks that an interrupted transfer continued where it had stopped.
func checkResumed(t *testing.T, m *mustertest.Member) {
	t.Helper()
	var highest int64
	for _, e := range m.Events() {
		r, ok := e.(event.SnapshotReceiving)
		if !ok {
			continue
		}
		if r.Have == 0 && highest > 0 {
			t.Errorf("after %d bytes the transfer started at 0 again", highest)
		}
		highest = max(highest, r.Have)
	}
	if highest == 0 {
		t.Error("nothing was told of the stream")
	}
}

// TestCommitBehindSnapshotAtRestart checks two states after a crash: the commit
// index on disk, which is not synced on its own, is below the newest snapshot;
// or the log does not start after the new snapshot yet. Raft would panic in
// both.
func TestCommitBehindSnapshotAtRestart(t *testing.T) {
	t.Run("old commit index", func(t *testing.T) {
		inVirtualTime(t, func(t *testing.T) {
			ctx := t.Context()
			c := startCluster(t, mustertest.Options{Config: smallLog})
			waitCompacted(t, c)
			m := follower(ctx, c)
			c.Until(ctx, m.Name+" has compacted too", func() bool { return m.Saw("compacted") })
			c.Stop(ctx, m.Name)
			setCommit(t, c.Dir(m.Name), 1)
			c.Start(m.Name)
			c.Ready(ctx)
			c.Agree(ctx)
		})
	})
	t.Run("snapshot not in use yet", func(t *testing.T) {
		inVirtualTime(t, func(t *testing.T) {
			ctx := t.Context()
			c := startCluster(t, mustertest.Options{Config: smallLog})
			m := follower(ctx, c)
			c.Stop(ctx, m.Name)
			leader := waitCompacted(t, c)
			c.Stop(ctx, leader.Name)
			takeSnapshots(t, c.Dir(leader.Name), c.Dir(m.Name))
			setCommit(t, c.Dir(m.Name), 1)
			c.Start(m.Name)
			if at := c.Member(m.Name).Status(); at.Applied < leader.Status().First {
				t.Errorf("it starts at index %d, the snapshot is above %d", at.Applied, leader.Status().First)
			}
			c.Ready(ctx)
			c.Start(leader.Name)
			c.Ready(ctx)
			c.Agree(ctx)
		})
	})
}

// TestDamagedSnapshotIsNotRestored flips a bit of a snapshot on disk in a place
// that the state machine doesn't check. A member that needs the snapshot must
// name the file, and get an intact snapshot from another member.
func TestDamagedSnapshotIsNotRestored(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{Config: smallLog})
		m := follower(ctx, c)
		c.Stop(ctx, m.Name)
		leader := waitCompacted(t, c)
		c.Stop(ctx, leader.Name)
		takeSnapshots(t, c.Dir(leader.Name), c.Dir(m.Name))
		files, err := filepath.Glob(filepath.Join(c.Dir(m.Name), "snapshot", "image-*", "data", "journal"))
		if err != nil || len(files) != 1 {
			t.Fatalf("snapshots: %q, %v", files, err)
		}
		b, err := os.ReadFile(files[0])
		if err != nil {
			t.Fatal(err)
		}
		at := bytes.LastIndex(b, []byte("xxx"))
		b[at] ^= 1
		if err := os.WriteFile(files[0], b, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start()
		c.Until(ctx, "the damage is repaired", func() bool { return why(c.Member(m.Name), "damage_repaired", files[0]) })
		c.Agree(ctx)
	})
}

// setCommit writes a commit index to the log of a stopped member.
func setCommit(t *testing.T, dir string, commit uint64) {
	t.Helper()
	log, err := raftlog.Open(filepath.Join(dir, "log"), raftlog.Options{})
	if err != nil {
		t.Fatal(err)
	}
	hs := log.HardState()
	err = log.Append([]raftlog.Batch{{HardState: &raftpb.HardState{Term: hs.Term, Vote: hs.Vote, Commit: new(commit)}, Sync: true}})
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
}

// takeSnapshots replaces the snapshots of a stopped member by those of another,
// as after a completed transfer.
func takeSnapshots(t *testing.T, from, to string) {
	t.Helper()
	from, to = filepath.Join(from, "snapshot"), filepath.Join(to, "snapshot")
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
}
