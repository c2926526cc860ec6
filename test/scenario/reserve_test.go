package scenario_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// heap is a state that has only a size. A command adds its own size if it begins with '+', and empties the state if it
// begins with '-'.
type heap struct {
	size      int64
	unsavable bool
}

func (h *heap) Apply(command []byte) statemachine.Result {
	switch command[0] {
	case '+':
		h.size += int64(len(command))
	case '-':
		h.size = 0
	}
	return nil
}

func (h *heap) Save(w io.Writer) error {
	if h.unsavable {
		return statemachine.ErrUnsavable
	}
	_, err := w.Write(make([]byte, h.size))
	return err
}

func (h *heap) Load(r io.Reader) (err error) {
	h.size, err = io.Copy(io.Discard, r)
	return err
}

// smallDisks is a cluster of heaps on small disks. A test fails if a member's files exceed its disk.
type smallDisks struct {
	*mustertest.Cluster
	t         *testing.T
	unsavable bool                     // for the members that are started next
	foreign   map[string]*atomic.Int64 // bytes that other programs use
	delay     sync.Map                 // how long measuring takes, by the member's name
}

func startOnSmallDisks(t *testing.T, unsavable bool, mebibytes map[string]int64) *smallDisks {
	c := &smallDisks{t: t, unsavable: unsavable, foreign: map[string]*atomic.Int64{"n1": {}, "n2": {}, "n3": {}}}
	c.Cluster = startCluster(t, mustertest.Options{
		Founders: len(mebibytes),
		Machine:  func(string) statemachine.Machine { return statemachine.InMemory(&heap{unsavable: c.unsavable}) },
		Config: func(name string, cfg *muster.Config) {
			dir, total := cfg.DataDir, mebibytes[name]<<20
			cfg.DiskSpace = func() (int64, int64, error) {
				if delay, ok := c.delay.Load(name); ok {
					time.Sleep(delay.(time.Duration))
				}
				used := sizeOfFiles(dir)
				if used > total {
					t.Errorf("%s uses %d bytes of a disk of %d", name, used, total)
				}
				return max(0, total-used-c.foreign[name].Load()), total, nil
			}
		},
	})
	return c
}

func sizeOfFiles(dir string) (size int64) {
	filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			if info, err := d.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return size
}

// flood proposes 40 MiB from many goroutines, each of which stops at its first error. It returns the errors.
func (c *smallDisks) flood(name string, op byte) error {
	command, errs := append([]byte{op}, make([]byte, 128<<10)...), make([]error, 32)
	var running sync.WaitGroup
	for i := range errs {
		running.Go(func() {
			for n := 0; n < 10 && errs[i] == nil; n++ {
				_, errs[i] = c.Member(name).Propose(within(c.t, time.Minute), command)
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// want waits for the checks of the disks, and then proposes a command on each member.
func (c *smallDisks) want(ctx context.Context, command string, want error) {
	c.t.Helper()
	time.Sleep(7 * time.Second)
	for _, name := range c.Running() {
		if _, err := c.Member(name).Propose(ctx, []byte(command)); !errors.Is(err, want) {
			c.t.Fatalf("propose on %s: got %v, want %v", name, err, want)
		}
	}
}

// fill floods a member until all members refuse even a small command.
func (c *smallDisks) fill(name string, op byte) {
	c.t.Helper()
	for range 3 { // each snapshot frees the log
		if err := c.flood(name, op); !errors.Is(err, muster.ErrDiskFull) || !strings.Contains(err.Error(), "MiB to start") {
			c.t.Fatalf("got %v, want ErrDiskFull with its cause", err)
		}
		time.Sleep(3 * time.Second)
	}
}

func TestCorrectedProgramRecoversFromFullDisks(t *testing.T) {
	for name, disks := range map[string]map[string]int64{
		"alone":     {"n1": 16},
		"equal":     {"n1": 16, "n2": 16, "n3": 16},
		"one small": {"n1": 1 << 20, "n2": 1 << 20, "n3": 16},
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			ctx, c := t.Context(), startOnSmallDisks(t, true, disks)
			c.fill("n1", '+')
			// A restart frees the reserve files that were kept for the largest append. Another program takes that space.
			for _, name := range c.Running() {
				c.foreign[name].Store(max(0, sizeOfFiles(filepath.Join(c.Dir(name), ballast.StartDir))-2*ballast.StartBytes))
			}
			c.Restart()
			c.Ready(ctx)
			c.want(ctx, "x", muster.ErrDiskFull)
			for _, name := range c.Running() {
				if m := c.Member(name); !why(m, "disk_reserve", "can't take a snapshot") {
					t.Errorf("%s gives the reasons %v", name, m.Why())
				}
			}

			c.unsavable = false
			for _, name := range c.Running() {
				c.Restart(name)
				c.Ready(ctx)
			}
			c.want(ctx, "x", nil)
			for _, name := range c.Running() {
				if m := c.Member(name); why(m, "disk_reserve") || why(m, reasoncode.SnapshotFailed) {
					t.Errorf("%s gives the reasons %v", name, m.Why())
				}
			}
			for range 100 { // more than a disk holds
				proposeMany(t, c.Member("n1"), "x", 1, 200<<10)
				time.Sleep(200 * time.Millisecond)
			}
		})
	}
}

func TestStateThatFillsTheDisksCanBeDeleted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 1 << 20, "n2": 16, "n3": 16})
		c.fill("n1", '+')
		for _, err := c.Member("n1").Propose(ctx, []byte("+")); err == nil; {
			_, err = c.Member("n1").Propose(ctx, append([]byte("+"), make([]byte, 100<<10)...))
		}
		if _, err := c.Member("n2").Backup(ctx, io.Discard); err != nil {
			t.Errorf("backup: %v", err)
		}
		c.want(muster.WithReserve(ctx), "-", nil)
		c.want(ctx, "+"+strings.Repeat("x", 1<<20), nil)
	})
}

func TestLogOnSmallDisksRefusesNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startOnSmallDisks(t, false, map[string]int64{"n1": 24, "n2": 24, "n3": 24})
		proposeMany(t, c.Member("n1"), "+", 6, 1<<20)
		time.Sleep(time.Second)
		for range 40 { // the usual snapshots would need more space than there is
			proposeMany(t, c.Member("n1"), "x", 1, 512<<10)
			time.Sleep(200 * time.Millisecond)
		}
	})
}

func TestCommandsAreRefusedOnlyIfNoQuorumHasRoom(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 64, "n3": 64})
		c.foreign["n1"].Store(61 << 20)
		c.want(ctx, "x", nil)
		if !why(c.Member("n1"), "disk_reserve", "n1 has") {
			t.Errorf("n1 gives the reasons %v", c.Member("n1").Why())
		}
		c.Restart("n2", "n3") // now they know of it
		c.want(ctx, "x", nil)
		c.Crash("n3")
		c.want(ctx, "x", muster.ErrDiskFull)
		c.foreign["n1"].Store(0)
		c.want(ctx, "x", nil)
	})
}

// Asking the voters can take a second. If commands were admitted meanwhile, they would use up the reserve.
func TestCommandsWaitWhileAShortageIsChecked(t *testing.T) {
	for name, want := range map[string]error{"others have room": nil, "others are short": muster.ErrDiskFull} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 64, "n3": 64})
			c.want(ctx, "x", nil)
			n1 := c.Member("n1")
			c.foreign["n1"].Store(61 << 20)
			for _, name := range []string{"n2", "n3"} {
				if c.delay.Store(name, 100*time.Millisecond); want != nil {
					c.foreign[name].Store(61 << 20)
				}
			}
			go private.NodeOf(n1.Node).CheckDisk(ctx)
			time.Sleep(10 * time.Millisecond)
			start := time.Now()
			if _, err := n1.Propose(ctx, []byte("x")); !errors.Is(err, want) || time.Since(start) < 90*time.Millisecond {
				t.Errorf("got %v after %v, want %v after the responses", err, time.Since(start), want)
			}
		})
	}
}

func TestVoterThatHangsHardlyDelaysACheck(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 64, "n3": 64})
		c.foreign["n1"].Store(58 << 20) // so that each check asks the voters
		c.want(ctx, "x", nil)
		c.delay.Store("n3", 2*time.Second)
		start := time.Now()
		if err := private.NodeOf(c.Member("n1").Node).CheckDisk(ctx); err != nil || time.Since(start) > 300*time.Millisecond {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}

// A program may retry a refused command in a loop, and each check of the disks asks all voters.
func TestLastingShortageIsRefusedWithoutACheck(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 64, "n3": 64})
		for _, foreign := range c.foreign {
			foreign.Store(61 << 20)
		}
		c.want(t.Context(), "x", muster.ErrDiskFull)
		c.delay.Store("n3", 3*time.Second)
		time.Sleep(10 * time.Second)
		start := time.Now()
		if _, err := c.Member("n1").Propose(t.Context(), []byte("x")); !errors.Is(err, muster.ErrDiskFull) || time.Since(start) > 0 {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}

// The new leader would return leadership at once, again and again.
func TestLeaderInThePreferredZoneDoesNotStepDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var taken atomic.Int64 // on the disk of n1
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			cfg.Zone, cfg.Policy.LeaderZones = name, []string{"n1"}
			if name == "n1" {
				cfg.DiskSpace = func() (int64, int64, error) { return 1<<30 - taken.Load(), 100 << 30, nil }
			}
		}})
		time.Sleep(time.Minute)
		before := c.Member("n2").Status().Term
		taken.Store(1<<30 - 1<<20)
		time.Sleep(time.Minute)
		if elections := c.Member("n2").Status().Term - before; elections > 0 {
			t.Errorf("%d elections", elections)
		}
	})
}

// fewInodes is a file system with a given number of free inodes.
type fewInodes struct {
	fsys.FS
	free *atomic.Uint64
}

func (f fewInodes) Usage(string) (fsys.Usage, error) {
	return fsys.Usage{Free: 1 << 40, Total: 1 << 40, FreeInodes: f.free.Load(), Inodes: 10_000}, nil
}

// A snapshot and a new log file each need inodes, however many bytes are free.
func TestCommandsAreRefusedWhileInodesAreShort(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var free atomic.Uint64
		free.Store(5000)
		c := &smallDisks{t: t, Cluster: startCluster(t, mustertest.Options{
			Machine: func(string) statemachine.Machine { return statemachine.InMemory(new(heap)) },
			Config: func(_ string, cfg *muster.Config) {
				options := private.Options(cfg)
				options.FS = fewInodes{cmp.Or(options.FS, fsys.OS), &free}
			},
		})}
		c.want(t.Context(), "x", nil)
		free.Store(3)
		c.want(t.Context(), "x", muster.ErrDiskFull)
		if !why(c.Member("n1"), "disk_reserve", "no free inodes") {
			t.Errorf("the reasons don't mention inodes: %v", c.Member("n1").Why())
		}
		free.Store(5000) // the operator deletes the files of another program
		c.want(t.Context(), "x", nil)
	})
}

// Writes would stall when the leader's disk is full.
func TestLeaderWithANearlyFullDiskStepsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 64, "n3": 64})
		status := c.Member("n1").Status()
		leader, _ := status.Member(status.Leader)
		c.foreign[leader.Name].Store(61 << 20)
		c.want(ctx, "x", nil)
		if now := c.Member("n1").Status().Leader; now == leader.ID {
			t.Errorf("%s still leads", leader.Name)
		}
	})
}

// linkingHeap has a file that its snapshots link to, as those of an LSM tree do.
type linkingHeap struct {
	statemachine.Machine
	table string
}

func (l linkingHeap) Checkpoint(dir string) error {
	return errors.Join(l.Machine.Checkpoint(dir), os.Link(l.table, filepath.Join(dir, "table")))
}

func TestHardLinksNeedNoReserve(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("hard links are not recognized")
	}
	inVirtualTime(t, func(t *testing.T) {
		machine := linkingHeap{statemachine.InMemory(&heap{}), filepath.Join(t.TempDir(), "table")}
		if err := os.WriteFile(machine.table, make([]byte, 12<<20), 0o600); err != nil {
			t.Fatal(err)
		}
		m := startCluster(t, mustertest.Options{
			Founders: 1,
			Machine:  func(string) statemachine.Machine { return machine },
			Config: func(_ string, cfg *muster.Config) {
				cfg.DiskSpace = func() (free, total int64, err error) { return 8 << 20, 32 << 20, nil }
			},
		}).Member("n1")
		for range 3 {
			propose(t, m, "x")
			if err := m.TakeSnapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
	})
}

// A snapshot that doesn't fit would fill the disk, and stall the member that the others still write to.
func TestMemberWithoutRoomTriesNoEarlySnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64, "n2": 1 << 20, "n3": 1 << 20})
		n1 := c.Member("n1")
		proposeMany(t, n1, "+", 6, 1<<20)
		if err := n1.TakeSnapshot(ctx); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first time, n1 frees its log
			c.foreign["n1"].Store(60<<20 - sizeOfFiles(c.Dir("n1")))
			c.want(ctx, "x", nil)
		}
		before, _ := filepath.Glob(filepath.Join(c.Dir("n1"), "snapshot", "*"))
		for range 3 {
			c.want(ctx, "x", nil)
		}
		if after, _ := filepath.Glob(filepath.Join(c.Dir("n1"), "snapshot", "*")); !slices.Equal(before, after) {
			t.Errorf("the snapshots %v have become %v", before, after)
		}
	})
}

func TestRefusalOfALargeCommandEndsWithItsCause(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startOnSmallDisks(t, false, map[string]int64{"n1": 64})
		large := strings.Repeat("x", 4<<20)
		c.foreign["n1"].Store(54 << 20)
		c.want(ctx, large, muster.ErrDiskFull)
		c.foreign["n1"].Store(0)
		c.want(ctx, large, nil)
	})
}

// Members free space by themselves only when it is tight. A large command needs more than that, and must not be refused
// for space that a snapshot frees.
func TestMembersFreeSpaceForALargeCommand(t *testing.T) {
	for name, tt := range map[string]struct {
		disks   map[string]int64
		state   int   // MiB in the snapshot
		logged  int   // MiB in the log after the snapshot
		deleted bool  // the state was deleted after the snapshot
		free    int64 // bytes on each small disk
		size    int   // of the command
		want    error
	}{
		"log, alone":     {disks: map[string]int64{"n1": 64}, logged: 1, free: 11 << 20, size: 4 << 20},
		"log, on others": {disks: map[string]int64{"n1": 1 << 20, "n2": 64, "n3": 64}, logged: 1, free: 15 << 20, size: 2 << 20},
		"deleted state":  {disks: map[string]int64{"n1": 64, "n2": 64, "n3": 64}, state: 4, deleted: true, free: 14 << 20, size: 2 << 20},
		"nothing to free": {
			disks: map[string]int64{"n1": 64, "n2": 64, "n3": 64}, state: 4, free: 14 << 20, size: 2 << 20, want: muster.ErrDiskFull,
		},
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			ctx, c := t.Context(), startOnSmallDisks(t, false, tt.disks)
			n1 := c.Member("n1")
			proposeMany(t, n1, "+", tt.state, 1<<20)
			c.want(ctx, "x", nil)
			for _, name := range c.Running() {
				if err := c.Member(name).TakeSnapshot(ctx); err != nil {
					t.Fatal(err)
				}
			}
			proposeMany(t, n1, "x", tt.logged, 1<<20)
			if tt.deleted {
				propose(t, n1, "-")
			}
			time.Sleep(time.Minute)
			for name, total := range tt.disks {
				if total == 64 {
					c.foreign[name].Store(total<<20 - sizeOfFiles(c.Dir(name)) - tt.free)
				}
			}
			proposeMany(t, n1, "x", 1, 100<<10) // enough for n1 to check the disks again
			c.want(ctx, "x", nil)
			if _, err := c.Member("n1").Propose(ctx, make([]byte, tt.size)); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
		})
	}
}
