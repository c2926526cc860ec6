package scenario_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// backUp returns a backup that m has written.
func backUp(t *testing.T, m *mustertest.Member) ([]byte, muster.BackupInfo) {
	t.Helper()
	var b bytes.Buffer
	info, err := m.Backup(within(t, time.Minute), &b)
	if err != nil || info.Size != int64(b.Len()) {
		t.Errorf("backup of %s: %+v, %v; it wrote %d bytes", m.Name, info, err, b.Len())
	}
	return b.Bytes(), info
}

// restoreFrom returns a cluster that has not started, in which the named nodes are restored from a backup.
func restoreFrom(t *testing.T, opt mustertest.Options, backup []byte, names ...string) *mustertest.Cluster {
	t.Helper()
	c := mustertest.New(t, opt)
	for _, name := range names {
		if _, err := muster.RestoreFrom(c.Dir(name), muster.RestoreOptions{Name: name}, bytes.NewReader(backup)); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// concatenation is a Memory that appends each command to its state, and returns the state.
type concatenation struct{ state []byte }

func (c *concatenation) Apply(command []byte) statemachine.Result {
	c.state = append(c.state, command...)
	return string(c.state)
}
func (c *concatenation) Save(w io.Writer) error       { _, err := w.Write(c.state); return err }
func (c *concatenation) Load(r io.Reader) (err error) { c.state, err = io.ReadAll(r); return err }

func TestBackupOfAMachineInMemory(t *testing.T) {
	opt := mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return statemachine.InMemory(&concatenation{}) }}
	for _, commands := range []string{"", "abc"} {
		subtestInVirtualTime(t, fmt.Sprintf("%d commands", len(commands)), func(t *testing.T) {
			old := startCluster(t, opt)
			for _, command := range commands {
				propose(t, old.Member("n1"), string(command))
			}
			backup, _ := backUp(t, old.Member("n1"))
			c := restoreFrom(t, opt, backup, "n1")
			for _, want := range []string{commands + "!", commands + "!!"} {
				c.Crash()
				c.Start()
				c.Ready(t.Context())
				if got, err := c.Member("n1").Propose(t.Context(), []byte("!")); got != want || err != nil {
					t.Fatalf("got %q, %v; want %q", got, err, want)
				}
			}
		})
	}
}

func TestBackupOfTheStore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		old := startStores(t, 1, 0, -1)
		old.write(1)
		backup, _ := backUp(t, old.Member("n1"))
		c := stores{Cluster: restoreFrom(t, mustertest.Options{Founders: 1, Machine: newStore}, backup, "n1"), t: t, keys: old.keys}
		c.Start()
		c.write(1)
		if got, err := c.scan("n1"); err != nil || len(got.Kvs) != c.keys {
			t.Fatalf("got %d keys, want %d (%v)", len(got.GetKvs()), c.keys, err)
		}
	})
}

// The commands in a backup need the same program as in the old cluster, whether a node of the new
// cluster is restored or joins it.
func TestRestoredClusterKeepsItsRequirements(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, versions := t.Context(), map[string]int{"n1": 3, "n2": 3, "n3": 3}
		opt := mustertest.Options{Config: func(name string, cfg *muster.Config) {
			cfg.Cluster, cfg.AppVersion, cfg.Features = "orders", versions[name], cluster.Features{feature}
		}}
		old := startCluster(t, opt)
		requireVersion(t, old.Member("n1"), 2)
		if err := old.Member("n1").Require(ctx, feature); err != nil {
			t.Fatal(err)
		}
		propose(t, old.Leader(ctx), "before")
		backup, info := backUp(t, follower(ctx, old))
		if info.AppVersion != 2 {
			t.Errorf("the backup needs version %d, want 2", info.AppVersion)
		}
		old.Crash()

		c := restoreFrom(t, opt, backup, "n1", "n2")
		versions["n1"], versions["n3"] = 1, 1
		_, err := c.TryStart("n1")
		checkError(t, err, muster.ErrData, "application version 2", "version 1")
		versions["n1"] = 2
		c.Start()
		c.Ready(ctx, "n1", "n2")
		c.Until(ctx, "n3 is refused", func() bool { return why(c.Member("n1"), "peer_refused", "n3", "application version 2") })
		c.Until(ctx, "n3 knows why", func() bool { return why(c.Member("n3"), "seed_refuses", "application version 2") })
		versions["n3"] = 2
		c.Restart("n3")
		c.Ready(ctx)
		checkRequired(t, c, 2)
		if s := c.Member("n3").Status(); !s.Features.Has(feature) || s.ClusterID == old.Member("n1").Status().ClusterID {
			t.Errorf("the new cluster has the features %v and the ID %s", s.Features, s.ClusterID)
		}
		propose(t, c.Member("n3"), "after")
		c.Agree(ctx)
		checkAppliedOnce(t, c, "before", "after")
	})
}

func TestConcurrentBackupsContainEveryEarlierCommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		old := startCluster(t, mustertest.Options{})
		backups := make([][]byte, 6)
		var callers sync.WaitGroup
		for i := range backups {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 7 * time.Millisecond)
				if _, err := old.Member("n1").Propose(t.Context(), fmt.Append(nil, i)); err != nil {
					t.Error(err)
				}
				backups[i], _ = backUp(t, old.Member(old.Founders()[i%2+1]))
			})
		}
		callers.Wait()
		for i, backup := range backups {
			c := restoreFrom(t, mustertest.Options{Founders: 1}, backup, "n1")
			c.Start()
			c.Ready(t.Context())
			checkAppliedOnce(t, c, fmt.Sprint(i))
		}
	})
}

// snapshotsOf returns the directories of a member's snapshots.
func snapshotsOf(c *mustertest.Cluster, name string) []string {
	dirs, _ := filepath.Glob(filepath.Join(c.Dir(name), "snapshot", "image-*"))
	return dirs
}

// While a writer blocks, the member commits commands and takes snapshots, and keeps the snapshot
// of the backup until that has ended.
func TestSlowBackupDelaysNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		old := startCluster(t, mustertest.Options{Founders: 1, Config: func(_ string, cfg *muster.Config) { cfg.SnapshotLogBytes = 1 << 10 }})
		m := old.Member("n1")
		propose(t, m, "before")
		r, w := io.Pipe()
		go func() {
			_, err := m.Backup(t.Context(), w)
			w.CloseWithError(err)
		}()
		time.Sleep(time.Second)
		held := snapshotsOf(old, "n1")
		replaceSnapshot := func() {
			for range 3 {
				proposeMany(t, m, "after", 1, 8<<10)
				time.Sleep(time.Second)
			}
		}
		replaceSnapshot()
		if now := snapshotsOf(old, "n1"); len(now) != 2 || now[0] != held[0] {
			t.Errorf("the snapshots were %v, and are %v", held, now)
		}
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		if _, err := muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, r); err != nil {
			t.Fatal(err)
		}
		c.Start()
		c.Ready(t.Context())
		if got := c.Member("n1").Journal().Commands(); len(got) != 1 || got[0].Command != "before" {
			t.Errorf("restored %.100v", got)
		}
		if replaceSnapshot(); slices.Contains(snapshotsOf(old, "n1"), held[0]) {
			t.Error("the snapshot is still there after the backup")
		}
	})
}

type failingWriter struct{ err error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.err }

func TestBackupEndsThoughItsWriterBlocksOrFails(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		m := c.Leader(t.Context())
		r, blocked := io.Pipe()
		defer r.Close()
		_, err := m.Backup(within(t, time.Second), blocked)
		checkError(t, err, context.DeadlineExceeded)

		// Nobody receives what Backup tried to write to a connection, because its Write has ended.
		client, server := net.Pipe()
		_, err = m.Backup(within(t, time.Second), server)
		checkError(t, err, context.DeadlineExceeded)
		_ = client.SetReadDeadline(time.Now().Add(time.Second))
		_, err = client.Read(make([]byte, 1))
		checkError(t, err, os.ErrDeadlineExceeded)

		if _, err = m.Backup(t.Context(), failingWriter{syscall.ENOSPC}); !errors.Is(err, syscall.ENOSPC) || errors.Is(err, muster.ErrDisk) {
			t.Errorf("with a full disk behind the writer: %v", err)
		}
		_, err = m.Backup(t.Context(), failingWriter{})
		checkError(t, err, io.ErrShortWrite)

		cutOff := follower(t.Context(), c)
		c.Isolate(cutOff.Name)
		_, err = cutOff.Backup(within(t, 5*time.Second), io.Discard)
		checkError(t, err, muster.ErrNotLeader)

		r, blocked = io.Pipe()
		defer r.Close()
		ended := make(chan error)
		go func() {
			_, err := m.Backup(t.Context(), blocked)
			ended <- err
		}()
		time.Sleep(time.Second)
		synctest.Wait()
		c.Crash(m.Name)
		checkError(t, <-ended, muster.ErrStopped)
	})
}

// A snapshot that is new enough is used again, but only if it is intact.
func TestBackupReplacesADamagedSnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		old := startCluster(t, mustertest.Options{Founders: 1, Config: func(_ string, cfg *muster.Config) { cfg.ScrubInterval = -1 }})
		m := old.Member("n1")
		propose(t, m, "before")
		first, _ := backUp(t, m)
		if again, _ := backUp(t, m); !bytes.Equal(again, first) {
			t.Error("a second backup of the same state differs")
		}
		file := (&stores{Cluster: old, t: t}).files("n1", "snapshot/image-*/data/*")[0]
		b, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, bytes.ToUpper(b), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		backup, _ := backUp(t, m)
		if found, _ := m.Repairs(); found != 1 {
			t.Errorf("damage was found %d times", found)
		}
		c := restoreFrom(t, mustertest.Options{Founders: 1}, backup, "n1")
		c.Start()
		c.Ready(t.Context())
		checkAppliedOnce(t, c, "before")
	})
}

// fullJournal is a Journal on a disk that has no space for a checkpoint.
type fullJournal struct{ statemachine.Machine }

func (fullJournal) Checkpoint(string) error { return syscall.ENOSPC }

func TestBackupFailsOnAFullDisk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine {
			return fullJournal{&mustertest.Journal{}}
		}})
		for range 2 {
			_, err := c.Member("n1").Backup(within(t, time.Minute), io.Discard)
			checkError(t, err, muster.ErrDiskFull)
		}
	})
}

var errOtherTypes = errors.New("the snapshot has other types")

// refusingJournal is a later version of a program, which can't load the snapshots of the earlier one.
type refusingJournal struct{ *mustertest.Journal }

func (refusingJournal) Open(string) (uint64, error)  { return 0, nil }
func (refusingJournal) Restore(string, uint64) error { return errOtherTypes }
func (refusingJournal) Close() error                 { return nil }

func TestRefusedSnapshotFailsStartAndLosesNothing(t *testing.T) {
	for _, founders := range []int{1, 3} {
		subtestInVirtualTime(t, fmt.Sprint(founders, " founders"), func(t *testing.T) {
			tryUpgrade := func(c *mustertest.Cluster, want ...string) {
				for _, name := range slices.Repeat(c.Founders(), 4) { // as a supervisor would
					cfg := c.Config(name)
					cfg.AppVersion = 2
					n, err := muster.Start(t.Context(), cfg, refusingJournal{new(mustertest.Journal)})
					if err == nil {
						n.Close()
					}
					if !errors.Is(err, errOtherTypes) {
						t.Fatalf("start %s: got %v, want the error of the machine", name, err)
					}
				}
				c.Start()
				c.Ready(t.Context())
				checkAppliedOnce(t, c, want...)
			}
			opt := mustertest.Options{Founders: founders}
			c := startCluster(t, opt)
			propose(t, c.Member("n1"), "in the snapshot")
			var backup []byte
			for _, name := range c.Founders() {
				backup, _ = backUp(t, c.Member(name))
			}
			propose(t, c.Member("n1"), "in the log")
			c.Stop(t.Context())
			tryUpgrade(c, "in the snapshot", "in the log")
			tryUpgrade(restoreFrom(t, opt, backup, c.Founders()...), "in the snapshot")
		})
	}
}

// A restored node loads its backup at the start. If it then joins a running cluster, its state machine is ahead of its
// empty log, which must not be taken for damage.
func TestRestoredNodeRestartsWhileItJoins(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, faults := t.Context(), saveFaults{duration: 10 * time.Second}
		backup, _ := backUp(t, startCluster(t, mustertest.Options{Founders: 1}).Member("n1"))
		c := restoreFrom(t, faults.options(t, 1), backup, "n1", "n2")
		c.Start()
		propose(t, c.Leader(ctx), "x")
		faults.left.Store(1) // delays the first snapshot of n2
		c.Start("n2")
		c.Until(ctx, "n2 has joined", func() bool { return c.Member("n2").Status().Leader != 0 })
		before := id(c.Member("n2"))
		c.Restart("n2")
		c.Ready(ctx)
		if m := c.Member("n2"); id(m) != before || m.Machine.(unsavableJournal).Count("x") != 1 {
			t.Errorf("n2 has a new ID, or lacks the command:\n%s", c.Describe())
		}
	})
}

// The node that founded the old cluster still has Config.Single. If it starts with an empty data directory after a
// backup was restored on another node, it must join that node, and not found a second cluster.
func TestEmptySingleNodeJoinsTheRestoredNodes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		opt := mustertest.Options{Founders: 1}
		old := startCluster(t, opt)
		propose(t, old.Member("n1"), "kept")
		backup, _ := backUp(t, old.Member("n1"))
		c := restoreFrom(t, opt, backup, "n2")
		c.Start("n2")
		time.Sleep(time.Minute)
		c.Start("n1", "n3")
		c.Ready(t.Context())
		checkAppliedOnce(t, c, "kept")
	})
}
