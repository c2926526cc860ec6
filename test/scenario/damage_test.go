package scenario_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

var damageSeeds = flag.Int("damage-seeds", 1, "number of seeds for each kind of file in TestAnyDamageHeals")

// Patterns of the files in a data directory.
const (
	liveTables     = "machine/db-*/*.sst"
	snapshotTables = "snapshot/image-*/data/db/*.sst"
	liveBlobs      = "machine/db-*/*.blob"
	snapshotBlobs  = "snapshot/image-*/data/db/*.blob"
	logSegments    = "log/*.log"
)

var fileKinds = []string{
	liveTables, "machine/db-*/MANIFEST-*", "machine/db-*/OPTIONS-*", "machine/db-*/marker.*", "machine/CURRENT",
	snapshotTables, "snapshot/image-*/data/db/[MOm]*", "snapshot/image-*/MANIFEST",
	logSegments, "identity", "state", "peers", "repairs", liveBlobs, snapshotBlobs,
}

// stores is a cluster of key-value stores whose files a test damages.
type stores struct {
	*mustertest.Cluster
	t    *testing.T
	rand *rand.Rand
	keys int // number of keys written
}

const scrubInterval = time.Second / 2

// startStores starts a cluster in which each member has tables, blob files and a snapshot.
func startStores(t *testing.T, size int, seed uint64, scrub time.Duration) *stores {
	c := &stores{t: t, rand: rand.New(rand.NewPCG(seed, 0))}
	c.Cluster = startCluster(t, mustertest.Options{
		Founders: size,
		Machine:  newStore,
		Config:   func(_ string, cfg *muster.Config) { cfg.SnapshotLogBytes, cfg.ScrubInterval = 4<<10, scrub },
	})
	c.write(6)
	return c
}

func subtestInVirtualTime(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { inVirtualTime(t, f) })
}

func newStore(string) statemachine.Machine {
	return kv.New(kv.Options{CacheBytes: 1 << 20, FlushBytes: 1 << 20, BlobFiles: true})
}

// storedValue returns the value of a key. Every second value is large enough for a blob file.
func storedValue(key int) string { return strings.Repeat(fmt.Sprint(key%10), 950+key%2*100) }

// write adds n keys, and waits until all members have them and have had time for a snapshot.
func (c *stores) write(n int) {
	c.t.Helper()
	for range n {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "%04d", c.keys), Value: []byte(storedValue(c.keys))}
		command, err := kv.Encode(put)
		if err != nil {
			c.t.Fatal(err)
		}
		propose(c.t, c.Leader(c.t.Context()), string(command))
		c.keys++
	}
	c.awaitSameIndex()
	time.Sleep(200 * time.Millisecond) // virtual time
}

// awaitSameIndex waits until all running members have applied the same log. Unlike Agree, it reads no store, because
// that would find the damage.
func (c *stores) awaitSameIndex() {
	c.t.Helper()
	c.Until(c.t.Context(), "all members have applied the same index", func() bool {
		var indexes []uint64
		for _, name := range c.Running() {
			st := c.Member(name).Status()
			indexes = append(indexes, st.Applied, max(st.Applied, st.Committed, 1))
		}
		return slices.Min(indexes) == slices.Max(indexes)
	})
}

// dropOldLog makes all members delete the beginning of their logs, so that they depend on their
// snapshots. The log is deleted by whole segments, and a restart begins a new one.
func (c *stores) dropOldLog() {
	c.Restart(c.Running()...)
	c.Ready(c.t.Context())
	c.write(5)
	c.write(5)
}

func (c *stores) files(name, pattern string) []string {
	c.t.Helper()
	files, err := filepath.Glob(filepath.Join(c.Dir(name), pattern))
	if err != nil || len(files) == 0 {
		c.t.Fatalf("%s has no file %s: %v", name, pattern, err)
	}
	return files
}

// harm flips a bit of a file, truncates it or deletes it. It leaves the zeros at the end of a file
// out of account, and keeps hard links.
func (c *stores) harm(file, how string) (undo func()) {
	c.t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		c.t.Fatal(err)
	}
	used := len(strings.TrimRight(string(b), "\x00"))
	at := c.rand.IntN(max(used, 1))
	c.t.Logf("%s %s at byte %d of %d", how, file, at, used)
	switch {
	case how == "delete" || used == 0:
		err = os.Remove(file)
	case how == "truncate":
		err = os.Truncate(file, int64(at))
	default:
		flipped := slices.Clone(b)
		flipped[at] ^= 1 << c.rand.IntN(8)
		err = os.WriteFile(file, flipped, 0o600)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return func() { os.WriteFile(file, b, 0o600) }
}

// flip flips a bit in the first file that matches.
func (c *stores) flip(name, pattern string) (undo func()) {
	c.t.Helper()
	return c.harm(c.files(name, pattern)[0], "flip")
}

// cutLog destroys the newest segment of a stopped member's log. The member can't tell what it has lost.
func (c *stores) cutLog(name string) (undo func()) {
	c.t.Helper()
	file := slices.Max(c.files(name, logSegments))
	undo = c.harm(file, "delete")
	if err := os.WriteFile(file, []byte("destroyed"), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return undo
}

// flipAllTables flips a bit in each table of the members' snapshots and state machines.
func (c *stores) flipAllTables(names ...string) {
	c.t.Helper()
	for _, name := range names {
		for _, file := range slices.Concat(c.files(name, snapshotTables), c.files(name, liveTables)) {
			c.harm(file, "flip")
		}
	}
}

// supervise restarts the members that have stopped to be repaired, as `muster serve` does.
func (c *stores) supervise() {
	c.t.Helper()
	for _, name := range c.Running() {
		if err := c.Member(name).Err(); errors.Is(err, muster.ErrNeedsRepair) {
			c.Restart(name)
		} else if err != nil {
			c.t.Fatalf("%s has stopped: %v", name, err)
		}
	}
}

// heal waits for a pass of the scrub, and until the cluster consists of the running members, which
// have no pending repair. It then checks that each has all keys.
func (c *stores) heal() {
	c.t.Helper()
	ctx, began := c.t.Context(), time.Now()
	c.Until(ctx, "the cluster has healed", func() bool {
		c.supervise()
		return time.Since(began) > 3*scrubInterval && !slices.ContainsFunc(c.Running(), func(name string) bool {
			m := c.Member(name)
			s := m.Status()
			return s.Leader == 0 || len(s.Members) != len(c.Running()) || len(voters(m)) != len(c.Founders()) ||
				why(m, "damage_repairing")
		})
	})
	c.Ready(ctx)
	for _, name := range c.Running() {
		resp, err := c.scan(name)
		if err != nil || len(resp.Kvs) != c.keys {
			c.t.Fatalf("%s has %d of %d keys: %v", name, len(resp.GetKvs()), c.keys, err)
		}
		for i, x := range resp.Kvs {
			if string(x.Value) != storedValue(i) {
				c.t.Fatalf("%s has a wrong value for %s", name, x.Key)
			}
		}
	}
}

func (c *stores) scan(name string) (*pb.RangeResponse, error) {
	return c.Member(name).Machine.(*kv.Store).Range(c.t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
}

func (c *stores) wantWhy(name, code string, words ...string) {
	c.t.Helper()
	c.Until(c.t.Context(), name+" reports "+code, func() bool {
		c.supervise()
		return why(c.Member(name), code, words...)
	})
}

// Whichever file is damaged in whichever way, the member heals, the others stay intact, and the
// member keeps its identity unless it may have forgotten a vote or an entry.
func TestAnyDamageHeals(t *testing.T) {
	depth.Slow(t)
	for seed := range *damageSeeds * len(fileKinds) {
		kind := fileKinds[seed%len(fileKinds)]
		subtestInVirtualTime(t, fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := startStores(t, 3, uint64(seed), scrubInterval)
			c.Join(t.Context(), "n4")
			if c.rand.IntN(2) == 0 {
				c.dropOldLog()
			}
			harms := []string{"flip", "truncate", "delete"}
			if !depth.Full() {
				harms = harms[seed%len(harms):][:1]
			}
			for _, how := range harms {
				c.write(5)
				c.checkHeals(c.Running()[c.rand.IntN(4)], kind, how, c.rand.IntN(2) == 0)
			}
		})
	}
}

func (c *stores) checkHeals(victim, kind, how string, stopped bool) {
	foundElsewhere := func() (sum uint64) {
		for _, name := range c.Others(victim) {
			found, _ := c.Member(name).Repairs()
			sum += found
		}
		return sum
	}
	before, elsewhere := c.Member(victim).Status(), foundElsewhere()
	if stopped {
		c.Crash(victim)
	}
	files := c.files(victim, kind)
	c.harm(files[c.rand.IntN(len(files))], how)
	if stopped {
		c.Start(victim)
	}
	c.heal()
	c.Restart(victim) // damage that was overlooked shows now
	c.heal()
	after := c.Member(victim).Status()
	mayRejoin := stopped && slices.Contains([]string{logSegments, "identity", "state"}, kind)
	if after.ClusterID != before.ClusterID || after.Self.ID != before.Self.ID && !mayRejoin {
		c.t.Errorf("%s was %s in %s, and is %s in %s", victim, before.Self.ID, before.ClusterID, after.Self.ID, after.ClusterID)
	}
	if foundElsewhere() != elsewhere {
		c.t.Errorf("the damage has spread from %s", victim)
	}
}

// Without the scrub, a leader first meets its damage when a new member needs a snapshot.
func TestDamageIsNotSent(t *testing.T) {
	for _, kind := range []string{liveTables, liveBlobs} {
		subtestInVirtualTime(t, filepath.Base(kind), func(t *testing.T) {
			c := startStores(t, 3, 1, -1)
			leader := c.Leader(t.Context()).Name
			// Otherwise the store might merge the table from its cache, and the damage would vanish.
			if err := c.Member(leader).Machine.(*kv.Store).Reclaim(t.Context()); err != nil {
				t.Fatal(err)
			}
			c.harm(slices.Max(c.files(leader, kind)), "flip") // older files may wait for their deletion
			c.Start("n4")
			c.heal()
			c.wantWhy(leader, "damage_repaired", filepath.Ext(kind))
			if found, _ := c.Member("n4").Repairs(); found != 0 {
				t.Error("the new member has received the damage")
			}
		})
	}
}

// Two of three members keep their votes, so the cluster needs no operator although only one copy
// of the state is left.
func TestMajorityWithDamagedSnapshots(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startStores(t, 3, 1, scrubInterval)
		c.dropOldLog()
		c.Crash("n3")
		c.flipAllTables("n1", "n2")
		c.wantWhy("n1", "damage_needs_snapshot", ".sst")
		c.wantWhy("n2", "damage_needs_snapshot", ".sst")
		c.Restart("n1") // in the middle of the repair
		c.Start("n3")
		c.heal()
		c.wantWhy("n1", "damage_repaired", "from another member")
		c.files("n1", "damaged/"+liveTables)
	})
}

// A member that finds damage in its snapshot checks its state machine at once. It can't wait for
// the next snapshot to show that damage, because a new snapshot needs a quorum.
func TestDamagedSnapshotIsFoundWithoutAQuorum(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startStores(t, 3, 1, -1)
		c.dropOldLog()
		c.Crash("n1")
		c.Crash("n3")
		time.Sleep(time.Minute) // virtual time; n2 is idle when its files change
		c.flipAllTables("n1", "n2")
		c.Start("n1") // asks n2 for its snapshot
		c.wantWhy("n2", "damage_needs_snapshot", ".sst")
		c.Start("n3")
		c.heal()
	})
}

// The scrub must not stop members that can continue, or it would cost the quorum itself.
func TestDamagedLogsOfAllRunningMembers(t *testing.T) {
	for _, size := range []int{1, 3} {
		subtestInVirtualTime(t, fmt.Sprint(size), func(t *testing.T) {
			c := startStores(t, size, 1, scrubInterval)
			for _, name := range c.Running() {
				c.flip(name, logSegments)
			}
			for _, name := range c.Running() {
				c.wantWhy(name, "damage_repaired", "replacing")
			}
			c.Restart(c.Running()...)
			c.heal()
		})
	}
}

func TestDamagedLogIsKeptUntilAQuorumAgrees(t *testing.T) {
	depth.Slow(t)
	steps := map[string]func(c *stores, undo func()){
		"start the others": func(c *stores, _ func()) {
			c.Start("n2")
			c.Ready(c.t.Context(), "n1")
			c.wantWhy("n1", "damage_repaired", "new identity")
			c.files("n1", "damaged/"+logSegments)
		},
		"force-new": func(c *stores, _ func()) {
			c.Crash("n3")
			if _, err := muster.ForceNew(c.Dir("n3"), muster.ForceNewOptions{}); err != nil {
				c.t.Fatal(err)
			}
			c.cutLog("n2")
			c.Start("n2", "n3")
		},
		"put the file back": func(c *stores, undo func()) {
			undo()
			c.Restart("n1")
			c.write(1) // needs the old vote of n1
			c.Start("n2")
			// If n3 still led when n1 asked to join, that request may now be committed.
			for _, m := range c.Leader(c.t.Context()).Status().Members {
				if m.Name == "n1" && m.ID != c.Member("n1").Status().Self.ID {
					c.wantWhy("n3", "other_node_there", "earlier data directory")
					if err := c.Member("n3").Remove(c.t.Context(), m.ID); err != nil {
						c.t.Fatal(err)
					}
				}
			}
		},
	}
	for name, step := range steps {
		for _, leader := range []string{"n1", "n2", "n3"} {
			subtestInVirtualTime(t, name+"/leader "+leader, func(t *testing.T) {
				c := startStores(t, 3, 1, scrubInterval)
				if err := c.Leader(t.Context()).Transfer(t.Context(), c.Member(leader).Status().Self.ID); err != nil {
					t.Fatal(err)
				}
				c.write(1)
				c.Crash("n1", "n2")
				undo := c.cutLog("n1")
				c.Start("n1")
				time.Sleep(10 * time.Second) // virtual time
				c.wantWhy("n1", "damage_needs_quorum", "no leader")
				c.wantWhy("n3", "peer_damaged", "n1")
				if _, err := c.Member("n1").Propose(t.Context(), []byte("x")); !errors.Is(err, muster.ErrNotMember) {
					t.Errorf("Propose: %v, want %v", err, muster.ErrNotMember)
				}
				step(c, undo)
				c.heal()
			})
		}
	}
}

// A re-formed cluster has forgotten the address of a damaged member, which then needs approval.
func TestDamagedMemberAsksForApproval(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := &stores{t: t, rand: rand.New(rand.NewPCG(1, 0))}
		c.Cluster = startCluster(t, mustertest.Options{
			Machine: newStore,
			Config:  func(_ string, cfg *muster.Config) { private.Options(cfg).Confidential = func() bool { return true } },
		})
		c.write(1)
		c.Crash()
		c.harm(c.files("n1", "state")[0], "truncate")
		if _, err := muster.ForceNew(c.Dir("n3"), muster.ForceNewOptions{}); err != nil {
			t.Fatal(err)
		}
		c.Start("n1", "n3")
		c.Until(t.Context(), "n1 asks for approval", func() bool { return why(c.Member("n1"), "not_approved") })
		if _, err := private.NodeOf(c.Member("n3").Node).Announce(t.Context(), []string{"http://" + mustertest.Addr("n1")}, false); err != nil {
			t.Fatal(err)
		}
		c.Ready(t.Context())
	})
}

func TestOnlyMemberKeepsTheLastCopy(t *testing.T) {
	for _, kind := range []string{snapshotTables, snapshotBlobs, logSegments} {
		subtestInVirtualTime(t, filepath.Base(kind), func(t *testing.T) {
			c := startStores(t, 1, 1, scrubInterval)
			c.dropOldLog()
			c.write(1) // a write that the snapshot lacks
			c.Crash("n1")
			c.harm(c.files("n1", "machine/CURRENT")[0], "delete") // otherwise the store would be a second copy
			undo := c.harm(slices.Max(c.files("n1", kind)), "delete")
			for range 10 { // as under a supervisor
				_, err := c.TryStart("n1")
				if !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), "put the file back") ||
					!strings.Contains(err.Error(), "an empty data directory and Config.JoinOnly") {
					t.Fatalf("start with damaged %s: %v", kind, err)
				}
			}
			undo()
			c.Start("n1")
			c.heal()
		})
	}
}

func TestDamageDoesNotBringBackARemovedMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startStores(t, 3, 1, scrubInterval)
		removed := id(c.Join(t.Context(), "n4"))
		c.Crash("n4")
		if err := c.Leader(t.Context()).Remove(t.Context(), removed); err != nil {
			t.Fatal(err)
		}
		c.harm(c.files("n4", logSegments)[0], "delete")
		c.Start("n4")
		waitStopped(t, c.Member("n4"))
		if err := c.Member("n4").Err(); !errors.Is(err, muster.ErrRemoved) {
			t.Errorf("got %v, want %v", err, muster.ErrRemoved)
		}
	})
}

// interruptedFS fails all renames after the first ones. Each step of a repair takes effect by a rename.
type interruptedFS struct {
	fsys.FS
	left atomic.Int64
}

func (fs *interruptedFS) Rename(from, to string) error {
	if fs.left.Add(-1) < 0 {
		return errors.New("interrupted")
	}
	return fs.FS.Rename(from, to)
}

func TestRepairInterruptedAtEachStep(t *testing.T) {
	for _, kind := range []string{"machine/CURRENT", "snapshot/image-*/MANIFEST", logSegments} {
		subtestInVirtualTime(t, filepath.Base(kind), func(t *testing.T) {
			if kind != "machine/CURRENT" {
				depth.Slow(t)
			}
			c := startStores(t, 3, 1, scrubInterval)
			c.dropOldLog()
			for steps, finished := int64(1), false; !finished; steps++ {
				c.Stop(t.Context(), "n1")
				os.Remove(filepath.Join(c.Dir("n1"), "repairs")) // or the disk would count as failing
				c.harm(c.files("n1", kind)[0], "delete")
				fs := &interruptedFS{FS: fsys.OS}
				fs.left.Store(steps)
				cfg := c.Config("n1")
				private.Options(&cfg).FS = fs
				if n, err := muster.Start(t.Context(), cfg, newStore("n1")); err == nil {
					c.Until(t.Context(), "the repair ends", func() bool {
						_, repaired := n.Repairs()
						finished = repaired > 0
						return finished || n.Err() != nil
					})
					n.Close()
				}
				c.Start("n1")
				c.heal()
				if !finished && fs.left.Load() >= 0 {
					t.Fatal("the repair has failed without an interruption")
				}
			}
		})
	}
}

// Without its newest segment the log is still valid, but may lack a vote.
func TestLostSegmentIsNoticedAfterInspect(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startStores(t, 3, 1, scrubInterval)
		c.Crash()
		c.Start("n1")
		c.Crash("n1")
		c.harm(slices.Max(c.files("n1", logSegments)), "delete")
		if r, err := muster.Inspect(c.Dir("n1")); err != nil || r.Damage == "" {
			t.Errorf("Inspect finds no damage: %v", err)
		}
		c.Start()
		c.heal()
		c.wantWhy("n1", "damage_repaired", "new identity")
	})
}
