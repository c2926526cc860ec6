package scenario_test

import (
	"encoding/binary"
	"errors"
	"fmt"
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
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// volumeBytes is the size of each member's disk in the tests of this file.
const volumeBytes = 24 << 20

// usedBytes is like sizeOfFiles, but counts hard links of the same name once.
func usedBytes(dir string) (size int64) {
	seen := map[string][]fs.FileInfo{}
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if info, err := os.Stat(path); err == nil && !info.IsDir() &&
			!slices.ContainsFunc(seen[d.Name()], func(s fs.FileInfo) bool { return os.SameFile(s, info) }) {
			seen[d.Name()], size = append(seen[d.Name()], info), size+info.Size()
		}
		return nil
	})
	return size
}

// fileHeap is a [heap] on disk. Each command that begins with '+' adds a file, and Restore writes the new files before it
// deletes the old ones.
type fileHeap struct {
	statemachine.Base
	links    bool // snapshots share the files
	overhead int  // the files are this many times as large as those of a snapshot
	restored func()
	dir      string
}

func (h *fileHeap) Open(dir string) (uint64, error) {
	h.dir = filepath.Join(dir, "live")
	if b, err := os.ReadFile(filepath.Join(h.dir, "index")); err == nil {
		return binary.BigEndian.Uint64(b), nil
	}
	return 0, os.MkdirAll(h.dir, 0o700)
}

func (h *fileHeap) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	var err error
	for i, e := range entries {
		if e.Command[0] == '+' {
			name := filepath.Join(h.dir, fmt.Sprint(e.Index, "-", i))
			err = errors.Join(err, os.WriteFile(name, slices.Repeat(e.Command, h.overhead), 0o600))
		}
	}
	err = errors.Join(err, os.WriteFile(filepath.Join(h.dir, "index"), binary.BigEndian.AppendUint64(nil, through), 0o600))
	return make([]statemachine.Result, len(entries)), err
}

// copyFiles links or copies the files in one directory to another. resize converts the content of a copy.
func (h *fileHeap) copyFiles(from, to string, resize func([]byte) []byte) error {
	files, err := os.ReadDir(from)
	for _, f := range files {
		from, to := filepath.Join(from, f.Name()), filepath.Join(to, f.Name())
		b, readErr := os.ReadFile(from)
		switch {
		case f.Name() == "index":
			err = errors.Join(err, readErr, os.WriteFile(to, b, 0o600))
		case h.links:
			err = errors.Join(err, os.Link(from, to))
		default:
			err = errors.Join(err, readErr, os.WriteFile(to, resize(b), 0o600))
		}
	}
	return err
}

func (h *fileHeap) Checkpoint(dir string) error {
	return h.copyFiles(h.dir, dir, func(b []byte) []byte { return b[:len(b)/h.overhead] })
}

func (h *fileHeap) Restore(dir string, _ uint64) error {
	next := h.dir + ".next"
	err := errors.Join(os.Mkdir(next, 0o700), h.copyFiles(dir, next, func(b []byte) []byte { return slices.Repeat(b, h.overhead) }))
	h.restored()
	return errors.Join(err, os.RemoveAll(h.dir), os.Rename(next, h.dir))
}

func (h *fileHeap) Close() error { return nil }

// volumes is a cluster on disks of volumeBytes. A test fails if a member's files exceed its disk.
type volumes struct {
	*mustertest.Cluster
	t        *testing.T
	overflow sync.Once
}

// startOnVolumes starts three members. A machine calls check when it takes the most space.
func startOnVolumes(t *testing.T, sendRate int64, machine func(check func()) statemachine.Machine) *volumes {
	c := &volumes{t: t}
	c.Cluster = mustertest.New(t, mustertest.Options{
		Machine: func(name string) statemachine.Machine { return machine(func() { c.free(name) }) },
		State:   func(statemachine.Machine) (string, error) { return "", nil },
		Config: func(name string, cfg *muster.Config) {
			cfg.SnapshotSendBytesPerSecond = sendRate
			cfg.DiskSpace = func() (int64, int64, error) { return c.free(name), volumeBytes, nil }
		},
	})
	c.Start()
	c.Ready(t.Context())
	return c
}

func (c *volumes) free(name string) int64 {
	used := usedBytes(c.Dir(name))
	if used > volumeBytes {
		c.overflow.Do(func() {
			c.t.Errorf("%s uses %d bytes of a disk of %d, with the snapshots %v", name, used, volumeBytes, c.snapshots(name))
		})
	}
	return max(0, volumeBytes-used)
}

func (c *volumes) snapshots(name string) []string {
	all, _ := fs.Glob(os.DirFS(filepath.Join(c.Dir(name), "snapshot")), "*")
	return all
}

// write proposes up to n commands of 256 KiB at n1, and stops when the disks are full. It returns how many were applied.
func (c *volumes) write(op string, n int) (applied int) {
	c.t.Helper()
	for refused := 0; applied < n && refused < 5; time.Sleep(100 * time.Millisecond) {
		_, err := c.Member("n1").Propose(within(c.t, time.Minute), []byte(op+strings.Repeat("x", 256<<10)))
		if errors.Is(err, muster.ErrDiskFull) {
			refused++
			time.Sleep(time.Second)
		} else if applied, refused = applied+1, 0; err != nil {
			c.t.Fatal(err)
		}
	}
	return applied
}

// compact makes the running members drop the log that a stopped one would need.
func (c *volumes) compact() {
	c.t.Helper()
	time.Sleep(35 * time.Second) // the leader keeps its log for a member that restarts
	for range 3 {
		for _, name := range c.Running() {
			m := c.Member(name)
			_, err := m.Propose(muster.WithReserve(within(c.t, time.Minute)), []byte("x"))
			if err = errors.Join(err, m.TakeSnapshot(within(c.t, time.Minute))); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	time.Sleep(2 * time.Second) // a delayed compaction is checked each second
}

func (c *volumes) installs(name string) {
	c.t.Helper()
	c.Ready(c.t.Context(), name)
	c.Until(c.t.Context(), name+" has installed a snapshot", func() bool { return c.Member(name).Saw("snapshot_installed") })
}

func inMemoryHeap(func()) statemachine.Machine { return statemachine.InMemory(&heap{}) }

func copyingHeap(check func()) statemachine.Machine { return &fileHeap{overhead: 1, restored: check} }

func TestLargestAdmittedStateCanBeInstalled(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("hard links are not recognized")
	}
	for name, tt := range map[string]struct {
		machine func(check func()) statemachine.Machine
		atLeast int // commands
	}{
		"in memory": {inMemoryHeap, 36},
		"copies":    {copyingHeap, 23},
		"links":     {func(check func()) statemachine.Machine { return &fileHeap{links: true, overhead: 1, restored: check} }, 36},
		"files larger than a snapshot": {
			func(check func()) statemachine.Machine { return &fileHeap{overhead: 3, restored: check} }, 10,
		},
	} {
		for _, before := range []int{tt.atLeast / 2, 1000} { // commands before n3 leaves
			subtestInVirtualTime(t, fmt.Sprint(name, "/", before), func(t *testing.T) {
				c := startOnVolumes(t, 0, tt.machine)
				applied := c.write("+", before)
				c.Stop(t.Context(), "n3")
				if applied += c.write("+", 1000); applied < tt.atLeast {
					t.Errorf("only %d commands were accepted", applied)
				}
				c.compact()
				c.Start("n3")
				c.installs("n3")

				c.Wipe("n3")
				c.Start("n3")
				c.installs("n3")
				c.Join(t.Context(), "n4")
				c.installs("n4")
			})
		}
	}
}

// The leader holds the snapshot that it sends, and the member gets a second one if the leader has dropped its log
// meanwhile.
func TestSlowTransferUnderLoadFitsTheDisks(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := startOnVolumes(t, 1<<20, copyingHeap)
		c.write("+", 23)
		c.Stop(t.Context(), "n3")
		c.compact()
		c.Start("n3")
		for range 5 { // commands are refused while the leader's log has no room
			c.write("x", 15)
		}
		c.installs("n3")
		if applied := c.write("x", 30); applied < 30 {
			t.Errorf("only %d commands were accepted after the transfer", applied)
		}
	})
}

func TestSecondSnapshotWaitsForASlowRestore(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		var slow atomic.Bool
		c := startOnVolumes(t, 0, func(check func()) statemachine.Machine {
			return copyingHeap(func() {
				if slow.Swap(false) {
					time.Sleep(time.Minute)
				}
				check()
			})
		})
		c.write("+", 23)
		c.Stop(t.Context(), "n3")
		c.compact()
		slow.Store(true)
		c.Start("n3")
		time.Sleep(5 * time.Second)
		for _, name := range []string{"n1", "n2"} { // a new leader doesn't know that a snapshot was sent
			c.write("x", 20)
			c.Restart(name)
			c.Ready(t.Context(), name)
		}
		time.Sleep(time.Minute)
		c.installs("n3")
	})
}

// unloadable is a heap whose Load fails while the flag is set, unless it is the first.
type unloadable struct {
	heap
	fails  *atomic.Bool
	loaded bool
}

func (u *unloadable) Load(r io.Reader) error {
	if u.loaded && u.fails.Load() {
		return errors.New("unloadable")
	}
	u.loaded = true
	return u.heap.Load(r)
}

// The older snapshot is the only copy that the disk has of a state in memory.
func TestUnloadableSnapshotDoesNotReplaceTheOlderOne(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var fails atomic.Bool
		c := startOnVolumes(t, 0, func(func()) statemachine.Machine { return statemachine.InMemory(&unloadable{fails: &fails}) })
		c.write("+", 1000)
		c.Stop(t.Context(), "n3")
		c.compact()
		before := c.snapshots("n3")
		fails.Store(true)
		c.Start("n3")
		<-c.Member("n3").Done()
		if after := c.snapshots("n3"); len(after) != 2 || after[0] != before[len(before)-1] {
			t.Errorf("the snapshots %v have become %v", before, after)
		}
		c.Crash("n3")
	})
}
