package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Database is one Pebble database of the store. Restore replaces the store's database;
// reads in progress keep using the database that they started with.
type Database struct {
	engine    *Engine
	name      string // name of its directory
	DB        *pebble.DB
	State     atomic.Pointer[State] // as of the last commit; written only by the goroutine that calls Apply
	Flushed   atomic.Bool           // set when more data became durable; reset by the applier
	Unflushed atomic.Int64          // approximate number of bytes that are not flushed yet
	FirstKeys atomic.Pointer[int64] // number of keys when the database was opened; nil until they are counted
	Index     Index
	Summary   *mvcc.Summary // set before the database becomes the current one; nil if it never does
	Hot       mvcc.HotRanges
	Pages     mvcc.PageCounts
	Unshipped mvcc.ChangeCache
	writing   chan struct{}               // see LockWrites
	content   atomic.Pointer[contentSize] // nil before the first call of Engine.MeasureContent
	measuring *semaphore.Weighted         // held during such a call
	readers   sync.WaitGroup
	epoch     *sync.WaitGroup // contains new readers; see Engine.nextEpoch
	purger    *purger         // set before the database becomes the current one; nil if it never does
	current   context.Context // canceled by retire
	retire    context.CancelFunc

	// checkpointDir is set during Engine.Checkpoint. Pebble writes a checkpoint through the database's own file system,
	// which needs the directory to know whose syncs it may skip.
	checkpointDir atomic.Pointer[string]
	background    atomic.Pointer[backgroundCheckpoint] // set from Engine.BeginCheckpoint until that checkpoint has ended

	blobs                  blobState
	load                   load
	flushDelay             flushDelay
	scheduler              *scheduler
	flushPacer, mergePacer pacer
}

// AfterRetired calls f in its own goroutine when the engine begins to close, or when Restore has
// replaced d. Calling stop cancels that.
func (d *Database) AfterRetired(f func()) (stop func() bool) { return context.AfterFunc(d.current, f) }

// LockWrites acquires the lock that must be held to apply a batch or start a flush while the database is in use. It
// keeps the build of the keys-only index from advancing between encoding a batch and applying it, because the state of
// that build decides whether the batch needs index entries.
//
// The lock is a channel, for tests that use package synctest. Its holder may wait for the disk, and a goroutine that
// blocked on a mutex meanwhile, including Pebble's, would keep the fake clock from advancing.
func (d *Database) LockWrites() { d.writing <- struct{}{} }

// UnlockWrites undoes LockWrites.
func (d *Database) UnlockWrites() { <-d.writing }

// Publish makes st visible to readers, after the batch that contains it was applied.
func (d *Database) Publish(st *State) {
	if d.State.Swap(st).purgeLimit() != st.purgeLimit() {
		d.purger.notify()
	}
}

// apply applies a Pebble batch from background work, such as the purge of compacted history.
func (d *Database) apply(b *pebble.Batch) error {
	d.LockWrites()
	defer d.UnlockWrites()
	return d.Write(b)
}

// Write applies a batch without a sync. The caller must hold [Database.LockWrites].
func (d *Database) Write(b *pebble.Batch) error {
	defer d.engine.countTraffic(&d.engine.traffic.written, b.Len())
	return d.DB.Apply(b, pebble.NoSync)
}

// openDatabase opens the database in the subdirectory name.
func (e *Engine) openDatabase(name string) (*Database, error) {
	d := &Database{engine: e, name: name, writing: make(chan struct{}, 1), epoch: &sync.WaitGroup{}}
	d.measuring = semaphore.NewWeighted(1)
	d.load.opened, d.load.flushBytes, d.scheduler = time.Now(), e.FlushBytes, newScheduler(d)
	d.current, d.retire = context.WithCancel(context.Background())
	manifest, err := e.verifyBeforeOpen(e.Path(name))
	if err != nil {
		return nil, err
	}
	d.blobs.existed = len(manifest.blobs) > 0
	db, err := openPebble(e.Path(name), e.pebbleOptions(d), openTables(name))
	if err != nil {
		return nil, fmt.Errorf("open database %s: %w", name, engineError(e.Path(name), err))
	}
	d.DB = db
	st, err := ReadState(db, nil)
	if err == nil {
		err = d.Index.load(db)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open database %s: %w", e.Path(name), err), db.Close())
	}
	d.State.Store(st)
	return d, nil
}

// Durable returns the applied index that would survive a power loss.
func (d *Database) Durable() (uint64, error) {
	st, err := ReadState(d.DB, &pebble.IterOptions{OnlyReadGuaranteedDurable: true})
	if err != nil {
		return 0, fmt.Errorf("read the durable state of %s: %w", d.name, err)
	}
	return st.Applied, nil
}

// Flush makes all previously applied changes durable. If the disk is full, the error satisfies [fsys.IsFull].
func (e *Engine) Flush(d *Database) error {
	d.load.flushing.Add(1)
	defer d.load.flushing.Add(-1)
	return e.FlushPaced(d)
}

// FlushPaced is like Flush, but is throttled while commands are being applied, and so takes longer.
func (e *Engine) FlushPaced(d *Database) error {
	if err := e.Failure(); err != nil {
		return err
	}
	if _, full := e.Room.Full(); full != nil { // AsyncFlush blocks once several memtables wait for their flush
		return fmt.Errorf("flush database %s: %w", d.name, full)
	}
	d.LockWrites()
	done, err := d.DB.AsyncFlush()
	d.UnlockWrites()
	d.flushPromptly()
	if err != nil {
		return fmt.Errorf("flush database %s: %w", d.name, err)
	}
	for {
		changed, full := e.Room.Full()
		if full != nil {
			return fmt.Errorf("flush database %s: %w", d.name, full)
		}
		select {
		case <-done:
			return e.Failure()
		case <-changed:
		case <-e.failed:
			// Pebble retries a failed flush forever, so done may never be closed.
			return e.Failure()
		}
	}
}

func closeQuietly(c io.Closer) { _ = c.Close() }

// Measure calls f with the current database and Pebble's metrics, unless the engine is not open. It retries if a flush
// completes during the call, because the flushed bytes may then be missing from both the metrics and Database.Unflushed.
func (e *Engine) Measure(f func(*Database, *pebble.Metrics)) {
	h, err := e.Acquire()
	if err != nil {
		return
	}
	defer h.Release()
	for {
		flushes := h.load.flushes.Load()
		f(h.Database, h.Metrics())
		if h.load.flushes.Load() == flushes {
			return
		}
	}
}

// subtractFlushed subtracts flushed data from d.Unflushed. A memtable is slightly larger
// than the batches that were written to it, so the result could be negative, and is
// clamped to 0.
func (d *Database) subtractFlushed(i pebble.FlushInfo) {
	for {
		old := d.Unflushed.Load()
		now := max(0, old-int64(i.InputBytes))
		if i.Err != nil || d.Unflushed.CompareAndSwap(old, now) {
			return
		}
	}
}

// Get returns a copy of the value stored in db under a Pebble key. It does
// not see changes of an Apply call in progress.
func Get(db pebble.Reader, key []byte) (value []byte, ok bool, err error) {
	v, closer, err := db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("read record %q: %w", key, err)
	}
	value = bytes.Clone(v)
	return value, true, closer.Close() // only Close reports a failure to read a blob file
}

// Scan visits the records stored in db with keys in [lower, upper), in order,
// until visit fails. It does not see changes of an Apply call in progress.
func Scan(db pebble.Reader, lower, upper []byte, visit func(key, value []byte) error) error {
	return mvcc.VisitEntries(db, lower, upper, func(it *pebble.Iterator) (bool, error) {
		v, err := it.ValueAndErr()
		if err != nil {
			return false, fmt.Errorf("read record %q: %w", it.Key(), err)
		}
		err = visit(it.Key(), v)
		it.Next()
		return true, err
	})
}
