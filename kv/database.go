package kv

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// database is one Pebble database of the store. Restore replaces the store's database;
// reads in progress keep using the database that they started with.
type database struct {
	name      string // name of its directory
	db        *pebble.DB
	state     atomic.Pointer[state] // as of the last commit; written only by the goroutine that calls Apply
	flushed   atomic.Bool           // set when more data became durable; reset by the applier
	unflushed atomic.Int64          // approximate number of bytes that are not flushed yet
	index     index
	summary   *mvcc.Summary // set before the database becomes the current one; nil if it never does
	pages     pageCounts
	writing   chan struct{} // see lockWrites
	readers   sync.WaitGroup
	epoch     *epoch  // contains new readers; guarded by Store.mu
	purger    *purger // set before the database becomes the current one; nil if it never does
}

// lockWrites must be called before a batch is applied or a flush is started, while the database
// is in use. It keeps the phase of the index the same while the applier encodes and applies a
// batch.
//
// The lock is a channel for the sake of tests with package synctest. Its holder may wait for the
// disk, and a goroutine that waits for a mutex meanwhile, also for Pebble's, would stop the clock.
func (d *database) lockWrites()   { d.writing <- struct{}{} }
func (d *database) unlockWrites() { <-d.writing }

// apply applies a batch of background work.
func (d *database) apply(b *pebble.Batch) error {
	d.lockWrites()
	defer d.unlockWrites()
	return d.db.Apply(b, pebble.NoSync)
}

// dbHandle keeps a database open for a reader.
type dbHandle struct {
	*database
	epoch *epoch // nil after doneOpening
}

// openDatabase opens the database in the subdirectory name.
func (s *Store) openDatabase(name string) (*database, error) {
	d := &database{name: name, writing: make(chan struct{}, 1)}
	d.epoch = &epoch{of: d}
	if err := s.verifyBeforeOpen(s.path(name)); err != nil {
		return nil, err
	}
	db, err := pebble.Open(s.path(name), s.pebbleOptions(d))
	if err != nil {
		return nil, fmt.Errorf("open database %s: %w", name, engineError(s.path(name), err))
	}
	d.db = db
	st, err := readState(db, nil)
	if err == nil {
		err = d.index.load(db)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open database %s: %w", s.path(name), err), db.Close())
	}
	d.state.Store(st)
	return d, nil
}

// readState reads the applied index and the revisions from a database, or from the part
// of it that opt selects. If none are stored, it returns those of an empty store.
func readState(db pebble.Reader, opt *pebble.IterOptions) (st *state, err error) {
	it, err := db.NewIter(opt)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	if !it.SeekPrefixGE(stateKey) {
		if err := it.Error(); err != nil {
			return nil, err
		}
		return emptyState(), nil
	}
	b, err := it.ValueAndErr()
	if err != nil {
		return nil, err
	}
	return decodeState(b)
}

// durable returns the state that would survive a power loss.
func (d *database) durable() (*state, error) {
	st, err := readState(d.db, &pebble.IterOptions{OnlyReadGuaranteedDurable: true})
	if err != nil {
		return nil, fmt.Errorf("read the durable state of %s: %w", d.name, err)
	}
	return st, nil
}

// acquire returns the current database. The caller must release it. Until the caller
// calls doneOpening or release, later compactions delete nothing from disk.
func (s *Store) acquire() (dbHandle, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.live == nil {
		return dbHandle{}, ErrClosed
	}
	s.live.readers.Add(1)
	s.live.epoch.Add(1)
	return dbHandle{s.live, s.live.epoch}, nil
}

// doneOpening declares that the reader will open no more iterators, so that compacted
// history can be deleted without waiting for this reader. Slow readers must call it
// early.
func (h *dbHandle) doneOpening() {
	if h.epoch != nil {
		h.epoch.Done()
		h.epoch = nil
	}
}

func (h *dbHandle) release() {
	h.doneOpening()
	h.readers.Done()
}

// setLive makes d the current database and returns the previous one.
func (s *Store) setLive(d *database) *database {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.live
	s.live = d
	return old
}

// flush makes everything durable that was applied before the call. If the disk is
// full, it returns an error for which [diskio.IsFull] is true.
func (s *Store) flush(d *database) error {
	if err := s.failure(); err != nil {
		return err
	}
	d.lockWrites()
	done, err := d.db.AsyncFlush()
	d.unlockWrites()
	if err != nil {
		return fmt.Errorf("flush database %s: %w", d.name, err)
	}
	for {
		changed, full := s.room.Full()
		if full != nil {
			return fmt.Errorf("flush database %s: %w", d.name, full)
		}
		select {
		case <-done:
			return s.failure()
		case <-changed:
		case <-s.failed:
			// Pebble retries a failed flush forever, so done may never be closed.
			return s.failure()
		}
	}
}

// closeWhenUnused waits until there are no readers, then closes the database.
func (d *database) closeWhenUnused() error {
	d.readers.Wait()
	if d.purger != nil {
		d.purger.stop()
	}
	return d.db.Close()
}

func closeQuietly(c io.Closer) { _ = c.Close() }
