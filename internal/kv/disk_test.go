package kv

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// failingDisk returns a file system on which operations selected by which fail with
// the error *no, unless that is 0.
func failingDisk(no *atomic.Uintptr, which func(errorfs.Op) bool) vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if no := syscall.Errno(no.Load()); no != 0 && which(op) {
			return no
		}
		return nil
	}))
}

func writesTable(op errorfs.Op) bool {
	return strings.HasSuffix(op.Path, ".sst") && op.Kind.ReadOrWrite() == errorfs.OpIsWrite
}

func openOn(t *testing.T, disk vfs.FS) *driver {
	t.Helper()
	d := &driver{TB: t, Store: New(smallOptions(disk))}
	d.engine().RetryDelay = time.Millisecond
	must(t, disk.MkdirAll("kv", 0o755))
	_, err := d.Open("kv")
	must(t, err)
	return d
}

// TestBrokenDisk checks that the store stops and reports the error if a table can't
// be written, and that no call hangs.
func TestBrokenDisk(t *testing.T) {
	var no atomic.Uintptr
	d := openOn(t, failingDisk(&no, writesTable))
	d.put("a", "1")
	no.Store(uintptr(syscall.EIO))
	if err := d.Prepare(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Prepare: %v, want %v", err, syscall.EIO)
	}
	if _, err := d.Apply(9, nil); !errors.Is(err, syscall.EIO) {
		t.Errorf("Apply: %v, want %v", err, syscall.EIO)
	}
	if _, err := d.Durable(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Durable: %v, want %v", err, syscall.EIO)
	}
	if err := d.Close(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Close: %v, want %v", err, syscall.EIO)
	}
}

// TestDiskFull checks that a store on a full disk waits without losing data, and
// continues when there is space again. Interrupt and Close end the wait.
func TestDiskFull(t *testing.T) {
	for _, full := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		for _, what := range []struct {
			name  string
			which func(errorfs.Op) bool
		}{
			{"table", writesTable},
			{"manifest", func(op errorfs.Op) bool {
				return strings.Contains(op.Path, "MANIFEST") && op.Kind == errorfs.OpFileWrite
			}},
		} {
			t.Run(fmt.Sprintf("%s/%d", what.name, full), func(t *testing.T) {
				var no atomic.Uintptr
				d := openOn(t, failingDisk(&no, what.which))
				d.put("a", "1")
				no.Store(uintptr(full))
				if err := d.Prepare(); !errors.Is(err, full) {
					t.Errorf("Prepare: %v, want %v", err, full)
				}
				if err := d.WaitsForRoom(); !errors.Is(err, full) {
					t.Errorf("WaitsForRoom: %v, want %v", err, full)
				}
				applied := make(chan struct{})
				go func() {
					d.put("b", "2")
					close(applied)
				}()
				if r, err := d.Range(t.Context(), all()); err != nil || r.Count != 1 {
					t.Errorf("read on a full disk: %v, %v", r, err)
				}
				no.Store(0)
				<-applied
				must(t, d.Prepare())
				if err := d.WaitsForRoom(); err != nil {
					t.Errorf("with free space again: %v", err)
				}
				d.put("c", "3")
				no.Store(uintptr(full))
				if err := d.Prepare(); !errors.Is(err, full) {
					t.Errorf("Prepare: %v, want %v", err, full)
				}
				if what.name == "manifest" {
					no.Store(0) // otherwise the engine could not write its manifest, and would end the process
				}
				must(t, d.Close())
			})
		}
	}
}

// TestCloseWaitsForManifest checks that a store that is closed on a full disk waits
// until the engine can write its manifest. An error would end the process.
func TestCloseWaitsForManifest(t *testing.T) {
	var no atomic.Uintptr
	d := openOn(t, failingDisk(&no, func(op errorfs.Op) bool {
		return strings.Contains(op.Path, "MANIFEST") && op.Kind == errorfs.OpFileWrite
	}))
	d.put("a", "1")
	no.Store(uintptr(syscall.ENOSPC))
	if err := d.Prepare(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Prepare: %v, want %v", err, syscall.ENOSPC)
	}
	d.Interrupt()
	closed := make(chan error, 1)
	go func() { closed <- d.Close() }()
	select {
	case err := <-closed:
		t.Fatalf("Close returned %v on a full disk", err)
	case <-time.After(500 * time.Millisecond): // more than the time between two attempts
	}
	no.Store(0)
	must(t, <-closed)
}

func TestInterruptEndsTheWaitForRoom(t *testing.T) {
	var no atomic.Uintptr
	d := openOn(t, failingDisk(&no, writesTable))
	d.put("a", "1")
	no.Store(uintptr(syscall.ENOSPC))
	if err := d.Prepare(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Prepare: %v, want %v", err, syscall.ENOSPC)
	}
	done := make(chan error)
	go func() {
		_, err := d.Apply(9, nil)
		done <- err
	}()
	time.Sleep(10 * time.Millisecond) // let Apply start to wait
	d.Interrupt()
	if err := <-done; err != nil && !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Apply: %v, want %v", err, syscall.ENOSPC)
	}
	must(t, d.Close())
}

// Pebble repeats a failed flush at once, which would keep a CPU busy. A full disk is an error after Interrupt, which
// a member calls when it begins to stop.
func TestFailedFlushPauses(t *testing.T) {
	for _, failure := range []syscall.Errno{syscall.ENOSPC, syscall.EIO} {
		bubble.Run(t, func(t *testing.T) {
			const limit = 200
			var no atomic.Uintptr
			var failures atomic.Int64
			d := openOn(t, failingDisk(&no, func(op errorfs.Op) bool { return writesTable(op) && failures.Add(1) <= limit }))
			d.put("a", "1")
			d.Interrupt()
			no.Store(uintptr(failure))
			if err := d.Prepare(); !errors.Is(err, failure) {
				t.Errorf("Prepare: %v, want %v", err, failure)
			}
			time.Sleep(time.Second)
			if n := failures.Load(); n > limit {
				t.Errorf("%v: more than %d attempts in a second", failure, limit)
			}
			_ = d.Close()
		})
	}
}

// TestHarmlessErrors checks that errors that lose no data do not stop the store.
func TestHarmlessErrors(t *testing.T) {
	t.Run("free space unknown", func(t *testing.T) {
		var no atomic.Uintptr
		var asked atomic.Int64
		d := openOn(t, failingDisk(&no, func(op errorfs.Op) bool {
			if op.Kind != errorfs.OpGetDiskUsage {
				return false
			}
			asked.Add(1)
			return true
		}))
		no.Store(uintptr(syscall.EINTR))
		for i := range 20 { // enough for compactions, which ask for the free space
			d.put("a", fmt.Sprint(i))
			must(t, d.Prepare())
		}
		if asked.Load() == 0 {
			t.Error("the engine did not ask for the free space")
		}
		must(t, d.engine().Failure())
		must(t, d.Close())
	})
	t.Run("compaction on a full disk", func(t *testing.T) {
		var no atomic.Uintptr
		var flushing atomic.Bool
		refused := make(chan struct{}, 1)
		d := openOn(t, failingDisk(&no, func(op errorfs.Op) bool {
			if op.Kind != errorfs.OpCreate && op.Kind != errorfs.OpFileWrite || !writesTable(op) || flushing.Load() {
				return false // a failed sync would stop the store, see TestFailedSyncStops
			}
			select {
			case refused <- struct{}{}:
			default:
			}
			return true
		}))
		for i := range 3 {
			d.put("a", fmt.Sprint(i))
			must(t, d.Prepare())
		}
		no.Store(uintptr(syscall.EDQUOT))
		ctx, cancel := context.WithCancel(t.Context())
		compacted := make(chan error)
		go func() { compacted <- d.engine().Live().DB.Compact(ctx, []byte{0}, []byte{0xff}, false) }()
		<-refused
		cancel() // Compact may wait for an automatic compaction, which is repeated while the disk is full
		if err := <-compacted; !errors.Is(err, syscall.EDQUOT) && !errors.Is(err, context.Canceled) {
			t.Errorf("Compact: %v, want %v", err, syscall.EDQUOT)
		}
		flushing.Store(true)
		must(t, d.WaitsForRoom())
		d.put("a", "last")
		must(t, d.Prepare())
		no.Store(0)
		must(t, d.Reclaim(t.Context()))
		must(t, d.Close())
	})
	t.Run("too many open files", func(t *testing.T) {
		var no atomic.Uintptr
		failed := make(chan struct{}, 1000)
		d := openOn(t, failingDisk(&no, func(op errorfs.Op) bool {
			if op.Kind != errorfs.OpCreate || !strings.HasSuffix(op.Path, ".sst") {
				return false
			}
			failed <- struct{}{}
			return true
		}))
		d.put("a", "1")
		no.Store(uintptr(syscall.EMFILE))
		done := make(chan error)
		go func() { done <- d.Prepare() }()
		for range 3 {
			<-failed
		}
		no.Store(0)
		must(t, <-done)
		must(t, d.Close())
	})
}

// TestFailedSyncStops checks that any error of a sync stops the store: the data may
// be lost, and the sync must not be repeated.
func TestFailedSyncStops(t *testing.T) {
	for _, no := range []syscall.Errno{syscall.EIO, syscall.ENOSPC, syscall.ENOMEM} {
		var fail atomic.Uintptr
		d := openOn(t, failingDisk(&fail, func(op errorfs.Op) bool {
			return strings.HasSuffix(op.Path, ".sst") &&
				(op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo)
		}))
		d.put("a", "1")
		fail.Store(uintptr(no))
		if err := d.Prepare(); !errors.Is(err, no) {
			t.Errorf("Prepare: %v, want %v", err, no)
		}
		if _, err := d.Apply(9, nil); !errors.Is(err, no) {
			t.Errorf("Apply: %v, want %v", err, no)
		}
		_ = d.Close()
	}
}

// TestFailedSyncEndsRestore checks that Restore returns the error of a failed sync
// on a full disk, rather than wait for space and repeat the sync.
func TestFailedSyncEndsRestore(t *testing.T) {
	for _, c := range []struct{ image, path string }{
		{"full", "kv"},
		{"full", "kv/db-000002"},
		{"full", "kv/db-000002/*.sst"},
		{"empty", "kv/db-000002/*.sst"}, // synced by the engine
	} {
		t.Run(c.image+" "+c.path, func(t *testing.T) {
			var fail atomic.Uintptr
			d := openOn(t, failingDisk(&fail, func(op errorfs.Op) bool {
				sync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
				at, _ := filepath.Match(c.path, op.Path)
				return sync && at && fail.Swap(0) != 0 // fails once
			}))
			d.put("a", "1")
			must(t, d.opt.FS.MkdirAll("empty", 0o755))
			must(t, d.opt.FS.MkdirAll("full", 0o755))
			must(t, d.Checkpoint("full"))
			fail.Store(uintptr(syscall.ENOSPC))
			if err := d.Restore(c.image, 1); err == nil || !strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
				t.Errorf("Restore: %v, want %v", err, syscall.ENOSPC)
			}
			_ = d.Close()
		})
	}
}

// openFilledStore returns a store after n puts with the given value to ten keys.
func openFilledStore(t *testing.T, disk vfs.FS, dir, value string, n int) *Store {
	t.Helper()
	must(t, disk.MkdirAll(dir, 0o755))
	must(t, engine.SyncDir(disk, disk.PathDir(dir)))
	s := New(smallOptions(disk))
	_, err := s.Open(dir)
	must(t, err)
	for i := range n {
		cmd := encode(t, &pb.PutRequest{Key: fmt.Appendf(nil, "%d", i%10), Value: []byte(value)})
		_, err := s.Apply(uint64(i+1), []statemachine.Entry{{Index: uint64(i + 1), Command: cmd}})
		must(t, err)
	}
	return s
}

// TestIndexAndDataAreDurableTogether checks that after a crash the applied index
// always matches the data. If it were ahead, entries would be skipped when the log
// is applied again (etcd #13766). Tables are written at any time, whenever a
// memtable is full.
func TestIndexAndDataAreDurableTogether(t *testing.T) {
	depth.NoRace(t)
	disk := vfs.NewCrashableMem()
	must(t, disk.MkdirAll("kv", 0o755))
	must(t, engine.SyncDir(disk, ""))
	s := New(smallOptions(disk))
	_, err := s.Open("kv")
	must(t, err)
	held := map[uint64]bool{} // applied indexes after the crashes
	for i := range uint64(150) {
		cmd := encode(t, &pb.PutRequest{Key: []byte("k"), Value: fmt.Appendf(nil, "%3000d", i+1)})
		_, err := s.Apply(i+1, []statemachine.Entry{{Index: i + 1, Command: cmd}})
		must(t, err)
		after := New(smallOptions(disk.CrashClone(vfs.CrashCloneCfg{})))
		applied, err := after.Open("kv")
		must(t, err)
		r, err := after.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
		must(t, err)
		if applied > 0 && string(r.Kvs[0].Value) != fmt.Sprintf("%3000d", applied) {
			t.Fatalf("after a crash at entry %d the applied index is %d, but the value is that of entry %s",
				i+1, applied, strings.TrimSpace(string(r.Kvs[0].Value)))
		}
		held[applied] = true
		must(t, after.Close())
	}
	if len(held) < 4 {
		t.Errorf("the crashes led to only %d different states", len(held))
	}
	must(t, s.Close())
}

// TestCrashDuringRestore simulates a crash before every file operation of a
// Restore. Open must find the old or the new state, and a second Restore must
// succeed.
func TestCrashDuringRestore(t *testing.T) {
	depth.NoRace(t)
	const oldIndex, newIndex = 30, 70
	mem := vfs.NewCrashableMem()
	var mu sync.Mutex // the engine writes from several goroutines
	var after []*vfs.MemFS
	var armed atomic.Bool
	rnd := newRand(7)
	disk := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			after = append(after, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: pick(rnd, 0, 50, 100), RNG: rnd}))
		}
		return nil
	}))
	must(t, mem.MkdirAll("image", 0o755))
	must(t, engine.SyncDir(mem, ""))
	other := openFilledStore(t, disk, "other", "new", newIndex)
	must(t, other.Checkpoint("image"))
	must(t, other.Close())
	s := openFilledStore(t, disk, "kv", "old", oldIndex)
	must(t, s.Prepare())
	// An open read keeps the old database from being deleted meanwhile.
	h, err := s.engine().Acquire()
	must(t, err)
	armed.Store(true)
	must(t, s.Restore("image", newIndex))
	armed.Store(false)
	mu.Lock()
	after = append(after, mem.CrashClone(vfs.CrashCloneCfg{}))
	mu.Unlock()
	h.Release()
	must(t, s.Close())

	seen := map[uint64]int{}
	for i, disk := range after {
		s := New(smallOptions(disk))
		applied, err := s.Open("kv")
		if err != nil {
			t.Fatalf("crash %d of %d: %v", i, len(after), err)
		}
		seen[applied]++
		want := map[uint64]string{oldIndex: "old", newIndex: "new"}[applied]
		resp, err := s.Range(context.Background(), all())
		must(t, err)
		for _, kv := range resp.Kvs {
			if string(kv.Value) != want {
				t.Errorf("crash %d: applied %d, key %s is %q", i, applied, kv.Key, kv.Value)
			}
		}
		if list, err := disk.List("kv"); err != nil || len(list) != 2 {
			t.Errorf("crash %d: leftover files: %v, %v", i, list, err)
		}
		must(t, s.Close())
	}
	if seen[oldIndex] == 0 || seen[newIndex] == 0 || len(seen) != 2 {
		t.Errorf("states after %d crashes: %v, want both", len(after), seen)
	}
	if applied := seen[newIndex]; applied > 0 {
		last := New(smallOptions(after[len(after)-1]))
		if got, err := last.Open("kv"); err != nil || got != newIndex {
			t.Errorf("after Restore returned: applied %d, %v", got, err)
		}
		must(t, last.Close())
	}
}

func TestRestoreRefuses(t *testing.T) {
	disk := vfs.NewMem()
	s := openFilledStore(t, disk, "kv", "old", 20)
	defer s.Close()
	must(t, disk.MkdirAll("image", 0o755))
	must(t, s.Checkpoint("image"))
	if err := s.Restore("image", 21); err == nil || !strings.Contains(err.Error(), "index 20, want at least 21") {
		t.Errorf("restored an outdated snapshot: %v", err)
	}
	must(t, disk.MkdirAll("empty", 0o755))
	if err := s.Restore("empty", 20); err == nil {
		t.Error("restored index 20 from an empty directory")
	}
	if err := s.Restore("missing", 20); err == nil {
		t.Error("restored a missing directory")
	}
	list, err := disk.List("kv")
	must(t, err)
	if resp, err := s.Range(context.Background(), all()); err != nil || resp.Count != 10 || len(list) != 2 {
		t.Errorf("state after failed restores: %v, %v, files %v", resp, err, list)
	}
	must(t, s.Restore("empty", 1))
	if resp, err := s.Range(context.Background(), all()); err != nil || resp.Count != 0 || resp.Header.Revision != 1 {
		t.Errorf("the state before the first command: %v, %v", resp, err)
	}
	if d, err := s.Durable(); err != nil || d != 1 {
		t.Errorf("durable at %d, %v; want 1", d, err)
	}
}

func TestOpenRefusesDamage(t *testing.T) {
	disk := vfs.NewMem()
	must(t, openFilledStore(t, disk, "kv", "v", 20).Close())
	damage := func(want string, content *string) {
		t.Helper()
		must(t, disk.Remove("kv/CURRENT"))
		if content != nil {
			f, err := disk.Create("kv/CURRENT", vfs.WriteCategoryUnspecified)
			must(t, err)
			_, err = f.Write([]byte(*content))
			must(t, errors.Join(err, f.Close()))
		}
		if _, err := New(smallOptions(disk)).Open("kv"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open: %v, want an error with %q", err, want)
		}
	}
	torn, gone := "db-0000", "db-000009\n"
	damage("CURRENT is damaged", &torn)
	damage("which does not exist", &gone)
	if _, err := disk.Stat("kv/" + engine.FirstDB); err != nil {
		t.Errorf("the database was changed: %v", err)
	}
}

// TestRealDisk tests the main operations on a file system with real hard links and
// directories.
func TestRealDisk(t *testing.T) {
	dir, image := t.TempDir(), t.TempDir()
	s := openFilledStore(t, vfs.Default, dir+"/a", "v", 50)
	must(t, s.Checkpoint(image))
	must(t, s.Close())
	other := openFilledStore(t, vfs.Default, dir+"/b", "other", 5)
	must(t, other.Restore(image, 50))
	must(t, other.Close())
	for _, name := range []string{"/a", "/b"} {
		s := New(Options{})
		applied, err := s.Open(dir + name)
		must(t, err)
		resp, err := s.Range(context.Background(), all())
		must(t, err)
		if applied != 50 || resp.Count != 10 || string(resp.Kvs[3].Value) != "v" {
			t.Errorf("%s: applied %d, %s", name, applied, show(resp.Kvs))
		}
		if total, used := s.Size(); used <= 0 || total < used {
			t.Errorf("%s: size %d, used %d", name, total, used)
		}
		must(t, s.Close())
	}
}

func TestNoCurrent(t *testing.T) {
	disk := vfs.NewMem()
	must(t, openFilledStore(t, disk, "kv", "v", 20).Close())
	must(t, disk.Remove("kv/CURRENT"))
	if _, err := New(smallOptions(disk)).Open("kv"); err == nil || !strings.Contains(err.Error(), "no file CURRENT") {
		t.Errorf("Open: %v", err)
	}
	if list, err := disk.List("kv"); err != nil || len(list) != 1 {
		t.Errorf("the directory was changed: %v, %v", list, err)
	}
}

// TestEngineFormat checks that a store is written in the configured format, not in
// the newest one that the engine supports.
func TestEngineFormat(t *testing.T) {
	d := newDriver(t)
	if is := d.engine().Live().DB.FormatMajorVersion(); is != 24 {
		t.Errorf("the engine's files have format %d, want 24, which the previous release can read", is)
	}
}
