// Package engine runs the Pebble database of a store: it opens, flushes, verifies and replaces the
// database, and deletes compacted history in the background. Package kv decides what is written.
//
// Pebble's WAL is disabled, because the Raft log serves as one. Each batch includes a [State] with
// the applied index, so a crash loses only whole batches at the end, and the log restores them.
package engine

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/statemachine"
)

// ErrClosed is returned if the store has not been opened or is closed.
var ErrClosed = errors.New("kv: the store is not open")

// Engine owns the directory of a store. Open, Restore and Close must be called by one goroutine
// at a time. The other methods may be called by any goroutine.
type Engine struct {
	Options
	Dir   string        // set by Open
	Room  *fsys.Room    // makes writers wait while the disk is full
	cache *pebble.Cache // set by Open

	traffic diskTraffic

	copies atomic.Bool // set by Open; see CopiesFiles

	Separate  atomic.Bool // new large values are written to blob files; see kv.Options.BlobFiles
	BlobDepth int         // if not 0, replaces the limit on overlapping blob files; see Engine.separation

	mu      sync.RWMutex
	live    *Database      // the current database; nil while the engine is not open
	final   *State         // the state at the time of Close; nil before
	retired sync.WaitGroup // databases that Restore has replaced and that still have readers

	Purge          PurgeLimits
	RetryDelay     time.Duration              // see defaultRetryDelay
	lastJobFailure atomic.Pointer[jobFailure] // nil if no background job has to wait; see waitToRetry
	noRetries      atomic.Bool                // set when Close begins; see waitToCreate
	closing        chan struct{}              // closed by Close

	failOnce sync.Once
	failed   chan struct{} // closed once failErr is set
	failErr  error
	damaged  chan error // receives failErr if it is caused by damage
}

// New returns an engine that is not open yet.
func New(opt Options) *Engine {
	return &Engine{
		Options: opt, Room: fsys.NewRoom(), Purge: defaultPurgeLimits(), RetryDelay: defaultRetryDelay,
		closing: make(chan struct{}), failed: make(chan struct{}), damaged: make(chan error, 1),
		traffic: diskTraffic{wake: make(chan struct{}, 1)},
	}
}

// Fail stops the store with err. The failure is permanent, because it is not safe to retry a failed write.
func (e *Engine) Fail(err error) {
	e.failOnce.Do(func() {
		e.failErr = err
		close(e.failed)
		if errors.Is(err, statemachine.ErrDamaged) {
			e.damaged <- err
		}
	})
}

// Failure returns the error that stopped the store, or nil.
func (e *Engine) Failure() error {
	select {
	case <-e.failed:
		return fmt.Errorf("kv: store %s stopped: %w", e.Dir, e.failErr)
	default:
		return nil
	}
}

// Open opens the database in dir, or creates it. It calls attach before readers can see the
// database. After a [statemachine.ErrDamaged], Open may be called again.
func (e *Engine) Open(dir string, attach func(*Database) error) (err error) {
	if e.Dir != "" {
		return errors.New("kv: a store can be opened only once: create another with kv.New")
	}
	if err := checkPebble(linkedPebble(), e.Logger); err != nil {
		return err
	}
	e.Dir = dir
	defer func() {
		if IsDamage(err) {
			err = e.resetAfterDamage(err)
		}
	}()
	name, err := e.findCurrent()
	if err != nil {
		return fmt.Errorf("kv: open store %s: %w", dir, err)
	}
	e.copies.Store(e.lacksLinks())
	e.cache = pebble.NewCache(e.CacheBytes)
	d, err := e.openDatabase(name)
	if err == nil {
		if err = e.RemoveUnfinished(d); err == nil {
			err = attach(d)
		}
		if err != nil {
			err = errors.Join(fmt.Errorf("open database %s: %w", e.Path(name), err), d.DB.Close())
		}
	}
	if err != nil {
		e.cache.Unref()
		return fmt.Errorf("kv: %w", err)
	}
	e.startPurge(d)
	d.readers.Go(func() { e.adjustMemory(d) })
	e.setLive(d)
	e.Room.Begin()
	return nil
}

// resetAfterDamage makes a store whose Open has failed usable for another Open, and returns the
// error for the caller.
func (e *Engine) resetAfterDamage(err error) error {
	if IsDamage(e.failErr) {
		err = e.failErr // it names the file
	}
	err = readError(e.Dir, err)
	e.Dir, e.failOnce, e.failErr = "", sync.Once{}, nil
	e.RetryNow()
	e.failed, e.damaged = make(chan struct{}), make(chan error, 1)
	return err
}

// Close waits for all readers, and flushes and closes the database. The engine must be open.
func (e *Engine) Close() error {
	e.final = e.State() // needs no lock, because State doesn't read the field while a database is open
	d := e.setLive(nil)
	e.noRetries.Store(true)
	e.retired.Wait()
	d.readers.Wait()
	d.purger.stop()
	err := e.Flush(d)
	if fsys.IsFull(err) || fsys.IsTemporary(err) {
		err = nil // nothing is lost: the log still has everything that was not flushed
	}
	e.Room.Close()
	close(e.closing)
	defer e.cache.Unref()
	return errors.Join(err, d.DB.Close())
}

// Writable returns an error if the engine has stopped or is not open. Only the goroutine that
// calls Open, Restore and Close may call it.
func (e *Engine) Writable() error {
	if err := e.Failure(); err != nil || e.live != nil {
		return err
	}
	return ErrClosed
}

// State returns the applied index, the revisions and the other published state of the current database. Before Open,
// the state has no revisions, no users and no migration.
//
// After Close, State returns the last state. The server may still get requests then, and would conclude from an empty
// state that authentication is disabled.
func (e *Engine) State() *State {
	e.mu.RLock()
	defer e.mu.RUnlock()
	switch {
	case e.live != nil:
		return e.live.State.Load()
	case e.final != nil:
		return e.final
	}
	return &State{Auth: auth.New(), Migration: &migrationstate.Record{}}
}

// Live returns the current database, or nil. Unlike Acquire, it does not keep the database open.
func (e *Engine) Live() *Database {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.live
}

// Use calls f with the current database, and keeps it open meanwhile. f must not read key versions, because compacted
// history may be deleted while f runs.
func (e *Engine) Use(f func(*Database) error) error {
	h, err := e.Acquire()
	if err != nil {
		return err
	}
	defer h.Release()
	h.DoneOpening()
	return f(h.Database)
}

// Handle keeps a database open for a reader.
type Handle struct {
	*Database
	epoch *sync.WaitGroup // nil after DoneOpening
}

// Acquire returns a handle for the current database, which the caller must release. History that is compacted after the
// call stays on disk until the caller calls DoneOpening or Release.
//
// Acquire fails once the engine has found a damaged file, so that no later read or health check succeeds.
func (e *Engine) Acquire() (Handle, error) {
	if err := e.Failure(); errors.Is(err, statemachine.ErrDamaged) {
		return Handle{}, err
	}
	e.mu.RLock()
	defer e.mu.RUnlock()
	if e.live == nil {
		return Handle{}, ErrClosed
	}
	e.live.readers.Add(1)
	e.live.epoch.Add(1)
	return Handle{e.live, e.live.epoch}, nil
}

// DoneOpening declares that the reader will open no more iterators, so that compacted
// history can be deleted without waiting for this reader. Slow readers must call it
// early.
func (h *Handle) DoneOpening() {
	if h.epoch != nil {
		h.epoch.Done()
		h.epoch = nil
	}
}

// Release ends the use of the database.
func (h *Handle) Release() {
	h.DoneOpening()
	h.readers.Done()
}

// setLive makes d the current database and returns the previous one.
func (e *Engine) setLive(d *Database) *Database {
	e.mu.Lock()
	defer e.mu.Unlock()
	old := e.live
	e.live = d
	if old != nil {
		old.retire()
	}
	return old
}

// nextEpoch returns the wait group of the readers that acquired d since the previous call, and starts a new group. A
// compaction must wait for the returned group before it deletes old versions. Otherwise a reader could see that its
// revision is not compacted, and then open an iterator after the versions are gone.
func (e *Engine) nextEpoch(d *Database) *sync.WaitGroup {
	e.mu.Lock()
	defer e.mu.Unlock()
	previous := d.epoch
	d.epoch = &sync.WaitGroup{}
	return previous
}
