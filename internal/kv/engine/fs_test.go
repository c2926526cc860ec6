package engine

import (
	"errors"
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestInterruptedSystemCalls checks that system calls of the storage engine that a signal
// interrupts are repeated, and that every other error is returned at once.
func TestInterruptedSystemCalls(t *testing.T) {
	var fails int
	var with error
	fs := engineFS{FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
		if fails > 0 {
			fails--
			return with
		}
		return nil
	})), e: New(Options{Logger: slog.New(slog.DiscardHandler)}), d: new(Database)}
	f, err := fs.Create("a", vfs.WriteCategoryUnspecified)
	must(t, err)
	for name, call := range map[string]func() error{
		"GetDiskUsage": func() error { _, err := fs.GetDiskUsage("a"); return err },
		"SyncData":     f.SyncData,
		"SyncTo":       func() error { _, err := f.SyncTo(1); return err },
		"Preallocate":  func() error { return f.Preallocate(0, 1) },
	} {
		if fails, with = 3, syscall.EINTR; errors.Is(call(), syscall.EINTR) || fails != 0 {
			t.Errorf("%s was not repeated after EINTR", name)
		}
		if fails, with = 3, syscall.EIO; call() == nil || fails != 2 {
			t.Errorf("%s was repeated after EIO", name)
		}
	}
	if fails, with = maxRepeats+1, syscall.EINTR; !errors.Is(f.SyncData(), syscall.EINTR) {
		t.Error("a system call is repeated without end")
	}
}

// Outside ext4, SyncTo is fdatasync, and NFS reports a lost write as EACCES.
func TestEarlySyncMayBeRefusedButNotFail(t *testing.T) {
	for errno, fails := range map[syscall.Errno]bool{syscall.EPERM: false, syscall.ENOTSUP: false, syscall.EACCES: true} {
		e := New(Options{Logger: slog.New(slog.DiscardHandler)})
		f := engineFile{File: failingSyncTo{err: errno}, fs: engineFS{e: e, dir: "db", d: new(Database)}, name: "snapshot/1.sst"}
		if _, err := f.SyncTo(1); (err != nil) != fails {
			t.Errorf("after %q, SyncTo returned %v", errno, err)
		}
	}
}

type failingSyncTo struct {
	vfs.File
	err error
}

func (f failingSyncTo) SyncTo(int64) (bool, error) { return false, f.err }

// A read that succeeds may be that of a request, so only a read that fails is delayed.
func TestFailedReadPausesAfterFailedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(Options{Logger: slog.New(slog.DiscardHandler)})
		e.backgroundError(syscall.EMFILE)
		began := time.Now()
		if err := e.readBlocks("1.sst", func() error { return nil }); err != nil || time.Since(began) != 0 {
			t.Errorf("a read returns %v after %v", err, time.Since(began))
		}
		if err := e.readBlocks("1.sst", func() error { return syscall.EMFILE }); err == nil || time.Since(began) != shortRetryDelay {
			t.Errorf("a read without descriptors returns %v after %v", err, time.Since(began))
		}
	})
}

// closeCounter counts the calls of Close on a file whose disk is full.
type closeCounter struct {
	vfs.File
	closed int
}

func (*closeCounter) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func (f *closeCounter) Close() error {
	f.closed++
	return nil
}

// Pebble may or may not close a table after its sync has failed.
func TestTableIsClosedOnceIfItsLastWriteFails(t *testing.T) {
	f := &closeCounter{}
	w := newTableWriter(f, func() bool { return false })
	_, err := w.Write([]byte("block"))
	must(t, err)
	for _, call := range []func() error{w.SyncData, w.Sync, w.Close} {
		if err := call(); !errors.Is(err, syscall.ENOSPC) || f.closed != 1 {
			t.Errorf("got %v, and the file was closed %d times", err, f.closed)
		}
	}
}

// writebackFile discards writes, and records the calls of SyncTo.
type writebackFile struct {
	vfs.File
	fullSyncs bool
	lengths   []int64
}

func (f *writebackFile) Write(b []byte) (int, error) { return len(b), nil }

func (f *writebackFile) SyncTo(length int64) (bool, error) {
	f.lengths = append(f.lengths, length)
	return f.fullSyncs, nil
}

func TestPacedTableReachesTheDiskInSmallWrites(t *testing.T) {
	for name, c := range map[string]struct {
		paused, fullSyncs bool
		want              []int64
	}{
		"paced":                {true, false, []int64{128 << 10, 256 << 10, 384 << 10}},
		"not paced":            {false, false, nil},
		"only full syncs work": {true, true, []int64{128 << 10}},
	} {
		f := &writebackFile{fullSyncs: c.fullSyncs}
		w := newTableWriter(f, func() bool { return c.paused })
		for range 100 {
			_, err := w.Write(make([]byte, 5000))
			must(t, err)
		}
		if !slices.Equal(f.lengths, c.want) {
			t.Errorf("%s: writeback was started up to %v, want %v", name, f.lengths, c.want)
		}
	}
}

// slowFile is a file on a slow disk whose file system can't start writeback without a sync.
type slowFile struct {
	vfs.File
	syncTime time.Duration
	syncs    int
}

func (f *slowFile) SyncTo(int64) (full bool, err error) {
	time.Sleep(f.syncTime)
	f.syncs++
	return true, nil
}

func TestSlowSyncsDoNotLimitAFlush(t *testing.T) {
	for syncTime, want := range map[time.Duration]int{time.Millisecond: 10, 100 * time.Millisecond: 1} {
		synctest.Test(t, func(t *testing.T) {
			f := &slowFile{syncTime: syncTime}
			w := newTableWriter(f, nil)
			for i := range int64(10) {
				_, err := w.SyncTo(i << 19)
				must(t, err)
			}
			if f.syncs != want {
				t.Errorf("%d syncs of %v each, want %d", f.syncs, syncTime, want)
			}
		})
	}
}
