package engine

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/wait"
)

// scheduler starts Pebble's compactions, called merges here, as soon as they are due. Unlike Pebble's own scheduler, it
// throttles them, and runs no timer while idle. A round of merges lasts until none is due.
type scheduler struct {
	d *Database

	wake       chan struct{} // has a value if something has changed
	stop, done chan struct{}

	waiting    atomic.Bool  // Pebble may have a merge to run
	running    atomic.Int32 // number of merges
	fullMerges atomic.Int32 // number of running calls of Engine.mergeAll
	roundStart atomic.Int64 // result of load.age when the current round began
}

// Merging reports whether a Pebble compaction is running or pending.
func (d *Database) Merging() bool {
	return d.scheduler.waiting.Load() || d.scheduler.running.Load() > 0 || d.scheduler.fullMerges.Load() > 0
}

// beginFullMerge records that all tables are being merged, until end is called. The steps of a full merge are one round.
func (s *scheduler) beginFullMerge() (end func()) {
	s.fullMerges.Add(1)
	return func() {
		s.fullMerges.Add(-1)
		s.notify()
	}
}

func newScheduler(d *Database) *scheduler {
	return &scheduler{d: d, wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{})}
}

func (s *scheduler) notify() { wait.Notify(s.wake) }

func (s *scheduler) run(db pebble.DBForCompaction) {
	defer close(s.done)
	for s.await(s.waiting.Load) {
		s.roundStart.Store(s.d.load.age())
		finished := func() bool {
			s.startMerges(db)
			return !s.d.Merging()
		}
		if !s.await(finished) {
			return
		}
	}
}

// await waits until ready returns true. It returns false if the database is closing.
func (s *scheduler) await(ready func() bool) bool {
	for !ready() {
		select {
		case <-s.stop:
			return false
		case <-s.wake:
		}
	}
	return true
}

// startMerges starts pending Pebble compactions, up to Pebble's concurrency limit.
func (s *scheduler) startMerges(db pebble.DBForCompaction) {
	for s.waiting.Load() && int(s.running.Load()) < db.GetAllowedWithoutPermission() {
		s.running.Add(1)
		s.waiting.Store(false) // before Schedule, so that no later call of TrySchedule is lost
		if s.offer(db) {
			s.waiting.Store(true) // Pebble calls TrySchedule again only after it has declined an offer
		} else {
			s.running.Add(-1)
		}
	}
}

// offer lets Pebble start one compaction, and reports whether it did.
//
// It recovers from a panic in Pebble 2.1, which occurs if a DB.Compact call fails or is canceled after Pebble has
// picked its compaction and called TrySchedule. Retrying is safe, because Pebble has merely dropped the compaction, and
// releases its locks.
func (s *scheduler) offer(db pebble.DBForCompaction) (started bool) {
	defer func() {
		if r := recover(); r != nil {
			if !strings.HasPrefix(fmt.Sprint(r), "did not find manual compaction") {
				panic(r)
			}
			s.waiting.Store(true)
		}
	}()
	return db.Schedule(s)
}

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.d.blobs.objects = db.(*pebble.DB).ObjProvider()
	go s.run(db)
}

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	close(s.stop)
	<-s.done
}

// TrySchedule implements pebble.CompactionScheduler. It leaves the decision to the scheduler's goroutine, because the
// caller holds Pebble's mutex.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.waiting.Store(true)
	s.notify()
	return false, nil
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. Pebble calls it after a flush.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.notify() }

// Started implements pebble.CompactionGrantHandle.
func (s *scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (s *scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle. It throttles the compaction. Throttling only the writes to
// files would not be enough, because a compaction writes nothing while it buffers older key versions in memory.
func (s *scheduler) CumulativeStats(stats pebble.CompactionGrantHandleStats) {
	if stats.CumWriteBytes > smallJob {
		s.d.paceMerge()
	}
}

// Done implements pebble.CompactionGrantHandle.
func (s *scheduler) Done() {
	s.running.Add(-1)
	s.notify()
}
