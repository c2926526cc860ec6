package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// purger deletes compacted history from a database in the background: key versions that were superseded at or before
// the compacted revision, and earlier tombstones and records of the event log (the list of changed keys by revision).
//
// Each member purges by itself. Reads, commands and hashes return the same results however far the purge has got. Its
// progress need not be stored, because the remaining event log starts where the purge has stopped.
//
// Two rules make this safe. A purge starts only after the readers that began before the compaction have finished
// opening iterators (see Engine.nextEpoch). And older versions of a key are never deleted after newer ones, so that a
// crash in the middle can't leave an outdated version as the newest.
//
// History that is not backed up yet is kept; see State.purgeLimit.
//
// The purger works in small batches with pauses in between, so that commands don't queue behind it. Between purges it
// builds the keys-only index, if that is needed. A second goroutine frees the space; see reclaim.go.
type purger struct {
	e           *Engine
	database    *Database
	wake        chan struct{}   // has a value if there may be work
	ctx         context.Context // canceled to stop the purger
	cancel      context.CancelFunc
	done        chan struct{} // closed when it has stopped
	pacer       pacer
	lastApplied uint64 // applied index at the last pause

	unmerged    atomic.Pointer[unmerged] // nil before the first purge
	deleted     atomic.Int64             // bytes of the versions that were deleted since purger.reclaim last began
	reclaimedTo atomic.Int64             // purger.reclaim has finished for this compacted revision

	purgedTo   atomic.Int64 // the purge up to this compacted revision is complete
	progressed wait.Changes // notified when purgedTo increases, and when the purger has stopped
}

// PurgeLimits bound how much compacted history is deleted at once. Tests lower them.
type PurgeLimits struct {
	Window    int           // approximate memory use of one purgeWindow, in bytes
	Batch     int           // size of one batch of deletes, in bytes
	MinPause  time.Duration // minimum pause between two batches
	IndexStep int           // bytes of versions that one step of an indexBuilder reads

	KeepGarbage bool                             // don't rewrite blob files after a purge
	BeforeBatch func(quit <-chan struct{}) error // called before each batch, if set
}

func defaultPurgeLimits() PurgeLimits {
	return PurgeLimits{Window: 16 << 20, Batch: 64 << 10, MinPause: time.Millisecond, IndexStep: 4 << 20}
}

// startPurge starts the goroutine that deletes compacted history from d, which is about
// to be used.
func (e *Engine) startPurge(d *Database) {
	ctx, cancel := context.WithCancel(context.Background())
	d.purger = &purger{e: e, database: d, ctx: ctx, cancel: cancel, wake: make(chan struct{}, 1), done: make(chan struct{})}
	d.purger.purgedTo.Store(-1)
	d.purger.reclaimedTo.Store(-1)
	d.purger.notify()
	go d.purger.run()
}

// notify wakes the goroutine that deletes compacted history and builds the keys-only index. It is called when there
// may have been a compaction, or when the index is needed.
func (p *purger) notify() {
	if p == nil { // the database is that of a snapshot
		return
	}
	wait.Notify(p.wake)
}

// stop stops the purger after its current batch, and waits for it. The database
// must have no readers left.
func (p *purger) stop() {
	p.cancel()
	<-p.done
}

func (p *purger) run() {
	defer p.progressed.Notify()
	defer close(p.done)
	var reclaiming sync.WaitGroup // on a full disk, a merge may have to wait for the next purge
	reclaiming.Go(p.reclaimLoop)
	defer reclaiming.Wait()
	defer p.cancel()
	builder := indexBuilder{p: p}
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-p.wake:
		}
		worked, err := p.purgeCompacted()
		if err == nil && !worked {
			worked, err = builder.step()
		}
		if errors.Is(err, context.Canceled) {
			return
		}
		if err != nil {
			p.e.Fail(err)
			return
		}
		if worked {
			p.notify() // there may be more work
		}
	}
}

// purgeCompacted deletes compacted history, except what backups still need. It reports whether there was anything to
// delete.
func (p *purger) purgeCompacted() (worked bool, err error) {
	compacted := p.database.State.Load().purgeLimit()
	if compacted <= p.purgedTo.Load() {
		return false, nil
	}
	p.e.nextEpoch(p.database).Wait()
	if err := p.purge(compacted); err != nil {
		return true, fmt.Errorf("purge the history before revision %d: %w", compacted, err)
	}
	p.purgedTo.Store(compacted)
	p.progressed.Notify()
	return true, nil
}

// pause sleeps between batches of deletes. If commands are being applied, it sleeps for as long as the last batch took;
// if the store is idle, it sleeps less. It keeps sleeping while Pebble is behind on flushes and compactions.
func (p *purger) pause(worked time.Duration) error {
	delay := worked / idleWorkRatio
	if at := p.database.State.Load().Applied; at != p.lastApplied {
		p.lastApplied, delay = at, worked
	}
	delay = max(delay, p.e.Purge.MinPause)
	for {
		if err := wait.Sleep(p.ctx, delay); err != nil || !p.engineBusy() {
			return err
		}
		delay = busyPause
	}
}

// idleWorkRatio is the ratio of work time to pause time for deleting compacted history while there are no writes. The
// pauses leave capacity for reads.
const idleWorkRatio = 4

const (
	busyPause   = 10 * time.Millisecond
	busyFlushes = 3  // size of the memtables, in units of Options.FlushBytes; Pebble stops writes at 4 or more
	busyReadAmp = 24 // Pebble stops writes at 64 tables in L0
	maxReadAmp  = 60 // replaces busyReadAmp while compactions lack space
)

// engineBusy reports whether Pebble is behind with flushes and compactions. It uses the total size of the memtables.
// Their number would mislead, because a newly opened Pebble accumulates several small ones without being behind.
func (p *purger) engineBusy() bool {
	m := p.database.DB.Metrics()
	readAmp := busyReadAmp
	if p.e.compactionLacksSpace() {
		// Keep deleting history while a Pebble compaction lacks disk space. The compaction's output may fit only
		// without that history, so waiting for the compaction could deadlock.
		readAmp = maxReadAmp
	}
	return m.MemTable.Size >= busyFlushes*uint64(p.e.FlushBytes) || m.ReadAmp() >= readAmp
}

// Purged waits until the history that was compacted before the call is durably deleted. It does not wait for history
// that backups still need.
func (e *Engine) Purged(ctx context.Context) error {
	for d := e.Live(); d != nil; d = e.Live() { // Restore may replace the database during the wait
		defer d.Hurry()()
		p, compacted := d.purger, d.State.Load().purgeLimit()
		purged := func() bool { return p.purgedTo.Load() >= compacted }
		p.progressed.Await(ctx, wait.NoTimeout, func() bool { return purged() || wait.IsClosed(p.done) })
		switch {
		case purged() && e.Live() == d:
			return e.Use(e.Flush)
		case ctx.Err() != nil:
			return fmt.Errorf("wait for the purge of the history before revision %d: %w", compacted, ctx.Err())
		case e.Failure() != nil:
			return e.Failure()
		}
	}
	return ErrClosed
}

// IsPurged reports whether all compacted history is deleted, except what backups still need, and the merge that may
// follow a purge has ended.
func (d *Database) IsPurged() bool {
	return d.purger.reclaimedTo.Load() >= d.State.Load().purgeLimit()
}
