package kv

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// blobJob is background work of Pebble that writes a blob file. Its store has blobJobKeys numbered keys.
type blobJob struct {
	name    string
	size    int // of the values
	prepare func(d *driver, size int)
	run     func(*driver) error
}

const blobJobKeys = 3

func prepareFlush(d *driver, size int) { d.putNumbered(0, blobJobKeys, size) }

func prepareMerge(d *driver, size int) {
	for range 2 {
		d.putNumbered(0, blobJobKeys, size)
		must(d, d.Prepare())
	}
}

func prepareRewrite(d *driver, size int) {
	d.putNumbered(0, blobJobKeys+1, size)
	must(d, d.Prepare())
	d.discardNumbered(blobJobKeys, blobJobKeys+1)
	must(d, errors.Join(d.Purged(d.Context()), d.mergeAll()))
	d.checkNumbered(1, size) // opens the blob file; see TestRewriteThatCannotStartLeavesNoFile
}

// blobFault makes the nth operation on blob files fail, and all later ones of the same kind.
type blobFault struct {
	no         syscall.Errno
	n          int
	writeback  bool             // count only calls of SyncTo
	beforeFail func(errorfs.Op) // called at the first failure
	active     atomic.Bool

	mu       sync.Mutex
	kind     errorfs.OpKind
	failures atomic.Int64
}

// maxBlobFailures ends a busy loop, in which virtual time would stand still.
const maxBlobFailures = 300

func (f *blobFault) inject(op errorfs.Op) error {
	if !f.active.Load() || !strings.HasSuffix(op.Path, ".blob") || op.Kind == errorfs.OpRemove ||
		f.writeback && op.Kind != errorfs.OpFileSyncTo {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n--; f.n == 0 {
		f.kind = op.Kind
		f.beforeFail(op)
	}
	if f.n > 0 || op.Kind != f.kind || f.failures.Add(1) > maxBlobFailures {
		return nil
	}
	return f.no
}

// mayStop reports whether the fault may stop the store. A temporary error does so in the last write of a blob file.
func (f *blobFault) mayStop() bool {
	syncs := []errorfs.OpKind{errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo}
	return f.no == syscall.EIO || slices.Contains(syncs, f.kind) || f.no != syscall.ENOSPC && f.kind == errorfs.OpFileWrite
}

// Pebble 2.1 panics after several of these errors, and leaves files behind after others.
func TestEveryOperationOnABlobFileMayFail(t *testing.T) {
	depth.NoRace(t)
	for _, job := range []blobJob{
		{"flush", 50_000, prepareFlush, (*driver).Prepare},
		{"merge", 25_000, prepareMerge, (*driver).mergeAll},
		{"rewrite", 50_000, prepareRewrite, (*driver).rewriteBlobs},
	} {
		for _, no := range []syscall.Errno{syscall.ENOSPC, syscall.EIO, syscall.ENOMEM} {
			t.Run(fmt.Sprint(job.name, "/", no), func(t *testing.T) {
				n := 0
				for reached := true; reached; n++ {
					for _, ends := range []bool{true, false} {
						f := &blobFault{no: no, n: n + 1}
						synctest.Test(t, func(t *testing.T) { job.runWith(t, vfs.NewMem(), f, ends) })
						reached = f.failures.Load() > 0
					}
				}
				if n <= 4 {
					t.Errorf("the job has only %d operations on blob files", n-1)
				}
			})
		}
	}
}

// Pebble starts the writeback of a file only after its first megabytes, and only on a real file system.
func TestWritebackOfABlobFileMayFail(t *testing.T) {
	depth.NoRace(t)
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		f := &blobFault{no: syscall.EIO, n: 1, writeback: true}
		blobJob{"flush", 600_000, prepareFlush, (*driver).Prepare}.runWith(t, vfs.Default, f, true)
		if f.failures.Load() == 0 {
			t.Error("no writeback was started")
		}
	})
}

// runWith runs the job with a fault that ends after some seconds, or lasts until the store is closed.
func (job blobJob) runWith(t *testing.T, disk vfs.FS, f *blobFault, ends bool) {
	defer func(n int) {
		if t.Failed() {
			t.Logf("operation %d, of kind %v; the fault ends: %v", n, f.kind, ends)
		}
	}(f.n)
	opt := Options{FS: errorfs.Wrap(disk, errorfs.InjectorFunc(f.inject)), CacheBytes: 1}
	opt.FlushBytes = 20 * int64(job.size)
	d := openBlobDriver(t, opt, func(s *Store) { s.engine().BlobDepth = 1 })
	job.prepare(d, job.size)
	f.beforeFail = func(op errorfs.Op) {
		if job.name == "rewrite" && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			d.put("a", "") // a flush syncs the directory, so that the rewrite need not
			_ = d.Prepare()
		}
	}
	synctest.Wait()
	f.active.Store(true)
	done := make(chan error, 1)
	go func() { done <- job.run(d) }()
	time.Sleep(6 * time.Second)
	stopped := d.engine().Failure()
	if stopped != nil && (!f.mayStop() || !strings.Contains(stopped.Error(), f.no.Error())) {
		t.Errorf("the store has stopped: %v", stopped)
	}
	if f.active.Store(!ends); ends && stopped == nil {
		time.Sleep(6 * time.Second)
		must(t, job.run(d))
	}
	began := time.Now()
	if err := d.Close(); err != nil && stopped == nil || time.Since(began) > 10*time.Second {
		t.Errorf("Close returns %v after %v", err, time.Since(began))
	}
	flushed := <-done == nil || ends && stopped == nil || !strings.HasPrefix(job.name, "flush")
	if f.active.Store(false); f.failures.Load() > maxBlobFailures {
		t.Error("the job is repeated without a pause, or without end")
	}

	files := slices.Concat(d.blobFiles(), filesIn(t, opt.FS, "kv", "*.sst"))
	d = openDriver(t, opt, func(s *Store) { s.engine().NoMerging = true })
	must(t, d.Verify(fullSpeed))
	if n := d.Files().Count; int(n) != len(files) {
		t.Errorf("only %d of these files are in use: %v", n, files)
	}
	if missing := d.checkNumbered(blobJobKeys, job.size); flushed && len(missing) > 0 {
		t.Errorf("lost keys: %v", missing)
	}
}

// The test runs in real time, because Pebble leaves a goroutine behind; see TestMain.
func TestRewriteThatCannotStartLeavesNoFile(t *testing.T) {
	for _, input := range []string{".sst", ".blob"} {
		for _, failure := range []syscall.Errno{syscall.ENOMEM, syscall.EIO} {
			var no atomic.Uintptr
			var created atomic.Bool
			d := openBlobDriver(t, Options{CacheBytes: 1, FS: failingDisk(&no, func(op errorfs.Op) bool {
				created.CompareAndSwap(false, op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".blob"))
				return created.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsRead && strings.HasSuffix(op.Path, input)
			})})
			prepareRewrite(d, 2000)
			d.reopen(nil)
			must(t, d.Purged(t.Context())) // a failed read of the purge would stop the store
			no.Store(uintptr(failure))
			if err := d.rewriteBlobs(); err == nil || !strings.Contains(err.Error(), failure.Error()) {
				t.Errorf("%s: got %v, want %v", input, err, failure)
			}
			if no.Store(0); failure == syscall.ENOMEM {
				must(t, d.Reclaim(t.Context()))
			}
			if _ = d.Close(); len(d.blobFiles()) != 1 {
				t.Errorf("%s, %v: got the files %v, want one", input, failure, d.blobFiles())
			}
		}
	}
}
