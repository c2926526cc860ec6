package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// purger deletes compacted history in the background while its database is in use:
// versions that were superseded at or before the compacted revision, and the
// tombstones and event log records before it.
//
// Each member purges by itself. Reads, commands and [Store.Hash] return the same
// results no matter how far the purge has got. Its progress is not stored: the
// event log starts where the purge has stopped.
//
// Two rules make this safe. A purge starts only after the readers that began before
// the compaction have finished opening iterators (see epoch). And older versions of a
// key are deleted before or together with newer ones, so that after a crash, when
// only some of the deletes are on disk, no outdated version is the newest one left.
//
// The purger works in small batches with pauses in between, so that writes of the
// applier don't queue behind it. Between purges it builds the index, if that is needed.
type purger struct {
	s           *Store
	database    *database
	wake        chan struct{} // has a value if there may be work
	quit        chan struct{} // closed to stop the purger
	done        chan struct{} // closed when it has stopped
	lastApplied uint64        // applied index at the last pause

	mu         sync.Mutex
	purgedTo   int64         // the purge up to this compacted revision is complete
	progressed chan struct{} // closed and replaced when purgedTo increases
}

// purgeLimits bound how much compacted history is deleted at once. Tests lower them.
type purgeLimits struct {
	window    int           // approximate memory use of one purgeWindow, in bytes
	batch     int           // size of one batch of deletes, in bytes
	minPause  time.Duration // minimum pause between two batches
	indexStep int           // bytes of versions that one step of an indexBuilder reads

	beforeBatch func(quit <-chan struct{}) error // called before each batch, if set
}

func defaultPurgeLimits() purgeLimits {
	return purgeLimits{window: 16 << 20, batch: 64 << 10, minPause: time.Millisecond, indexStep: 4 << 20}
}

// startPurge starts the goroutine that deletes compacted history from d, which is about
// to be used.
func (s *Store) startPurge(d *database) {
	d.purger = &purger{
		s: s, database: d, purgedTo: -1,
		wake: make(chan struct{}, 1), quit: make(chan struct{}), done: make(chan struct{}), progressed: make(chan struct{}),
	}
	d.purger.notify()
	go d.purger.run()
}

// notify tells the purger that there may have been a compaction, or that the index is needed.
func (p *purger) notify() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// stop stops the purger after its current batch, and waits for it. The database
// must have no readers left.
func (p *purger) stop() {
	close(p.quit)
	<-p.done
}

var errPurgeStopped = errors.New("stopped")

func (p *purger) run() {
	defer close(p.done)
	builder := indexBuilder{p: p}
	for {
		select {
		case <-p.quit:
			return
		case <-p.wake:
		}
		worked, err := p.purgeCompacted()
		if err == nil && !worked {
			worked, err = builder.step()
		}
		if errors.Is(err, errPurgeStopped) {
			return
		}
		if err != nil {
			p.s.fail(err)
			return
		}
		if worked {
			p.notify() // there may be more work
		}
	}
}

// purgeCompacted deletes all compacted history, and reports whether there was any.
func (p *purger) purgeCompacted() (worked bool, err error) {
	compacted := p.database.state.Load().compacted
	if compacted <= p.purgedTo {
		return false, nil
	}
	p.s.nextEpoch(p.database).Wait()
	if err := p.purge(compacted); err != nil {
		return true, fmt.Errorf("purge the history before revision %d: %w", compacted, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.purgedTo = compacted
	close(p.progressed)
	p.progressed = make(chan struct{})
	return true, nil
}

// pause sleeps between two batches of deletes. worked is the duration of the last batch.
// The pause is equally long if commands were applied meanwhile, and shorter if the store
// is idle. It is extended while Pebble is behind with flushes and compactions.
func (p *purger) pause(worked time.Duration) error {
	wait := worked / idleWorkRatio
	if at := p.database.state.Load().applied; at != p.lastApplied {
		p.lastApplied, wait = at, worked
	}
	wait = max(wait, p.s.purge.minPause)
	for {
		if err := p.sleep(wait); err != nil || !p.engineBusy() {
			return err
		}
		wait = busyPause
	}
}

func (p *purger) sleep(d time.Duration) error {
	select {
	case <-p.quit:
		return errPurgeStopped
	case <-time.After(d):
		return nil
	}
}

// idleWorkRatio is the ratio of work to pauses while no commands are applied. The
// pauses leave room for reads.
const idleWorkRatio = 4

const (
	busyPause     = 10 * time.Millisecond
	busyMemTables = 3  // full memtables; Pebble stops writes at four
	busyReadAmp   = 24 // Pebble stops writes at 64 tables in L0
)

// engineBusy reports whether the storage engine is behind with flushes and compactions.
// It looks at the size of the memtables, not at their number: a newly opened Pebble
// accumulates several small memtables before it flushes.
func (p *purger) engineBusy() bool {
	m := p.database.db.Metrics()
	return m.MemTable.Size >= busyMemTables*uint64(p.s.opt.MemTableBytes) || m.ReadAmp() >= busyReadAmp
}

// Purged waits until the history that was compacted before the call is deleted on
// this member, and the deletion is durable. The errors are [ErrClosed], and those
// of ctx and of the disk.
func (s *Store) Purged(ctx context.Context) error {
	for {
		h, err := s.acquire()
		if err != nil {
			return err
		}
		p, compacted := h.purger, h.state.Load().compacted
		h.release()
		if ended, err := p.wait(ctx, compacted); err != nil {
			return err
		} else if ended {
			continue // the store was closed, or Restore replaced the database
		}
		return s.Prepare()
	}
}

// wait blocks until compacted history is deleted up to the given revision. ended is true
// if the purger stopped first.
func (p *purger) wait(ctx context.Context, compacted int64) (ended bool, err error) {
	for {
		p.mu.Lock()
		purgedTo, moved := p.purgedTo, p.progressed
		p.mu.Unlock()
		if purgedTo >= compacted {
			return false, nil
		}
		select {
		case <-moved:
		case <-p.done:
			return true, p.s.failure()
		case <-ctx.Done():
			return false, fmt.Errorf("wait for the purge of the history before revision %d: %w", compacted, ctx.Err())
		}
	}
}

// reached reports whether compacted history is deleted up to the given revision.
func (p *purger) reached(compacted int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.purgedTo >= compacted
}

// epoch counts the readers of a database that started between two compactions. A reader
// first looks up the current revision and then opens iterators as it needs them, so a
// purge must wait for these readers, or it could delete versions that they are about to
// read.
type epoch struct {
	sync.WaitGroup
	of *database
}

// nextEpoch returns the wait group of the readers that acquired d since the previous
// call, and starts a new group for later readers. The caller waits for the returned group
// before it deletes compacted history. Later readers already see the compaction.
func (s *Store) nextEpoch(d *database) *epoch {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := d.epoch
	d.epoch = &epoch{of: d}
	return previous
}
