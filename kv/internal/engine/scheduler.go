package engine

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/wait"
)

// scheduler decides when Pebble runs compactions, called merges here. Unlike Pebble's own scheduler, it runs no timer
// while idle.
//
// A merge usually rewrites a whole level. Merging many flushes at once reduces write amplification, but reads must
// search more tables in the meantime. So the scheduler postpones merges while the load is mostly writes, and then runs
// them in one round until none are left.
type scheduler struct {
	e *Engine
	d *Database

	wake       chan struct{} // has a value if something has changed
	stop, done chan struct{}

	waiting    atomic.Bool  // Pebble may have a merge to run
	running    atomic.Int32 // number of merges
	searches   atomic.Int64 // cost of the searches since merges were first postponed; see Database.NoteSearches
	eagerUntil atomic.Int64 // merges are not postponed before this number of flushes
	roundStart atomic.Int64 // number of flushes when the current round began
}

// Pebble compactions are postponed only until one of these limits is reached.
const (
	postponeDepth    = 32     // overlapping tables in level 0
	postponeSearches = 50_000 // at that depth, they cost about as much as a round of merges
	postponeTime     = 5 * time.Minute

	// The free space and file descriptors required to postpone a compaction, since postponing makes it larger.
	postponeFreeBytes  = 4 << 30
	postponeOpenTables = 8 * postponeDepth
)

// ScanSearches is the cost of starting a range scan, as a number of point lookups. A scan can't use bloom filters.
const ScanSearches = 64

// NoteSearches counts n key lookups in the SSTables. Many lookups cause postponed Pebble compactions to start.
func (d *Database) NoteSearches(n int) { d.scheduler.searches.Add(int64(n)) }

// Merging reports whether a Pebble compaction is running or pending.
func (d *Database) Merging() bool {
	return d.scheduler.waiting.Load() || d.scheduler.running.Load() > 0
}

func newScheduler(e *Engine, d *Database) *scheduler {
	return &scheduler{e: e, d: d, wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{})}
}

func (s *scheduler) notify() { wait.Notify(s.wake) }

// expedite makes Pebble compactions start as soon as they are due, instead of being postponed. The effect lasts for
// mergeDepth+1 flushes, by which time the data in the current memtable is due for compaction.
func (s *scheduler) expedite() {
	s.eagerUntil.Store(s.d.load.flushes.Load() + mergeDepth + 1)
	s.notify()
}

// expedited reports whether Pebble compactions must start without delay, because of a recent call of expedite.
func (s *scheduler) expedited() bool { return s.d.load.flushes.Load() < s.eagerUntil.Load() }

func (s *scheduler) run(db pebble.DBForCompaction) {
	defer close(s.done)
	for s.await(s.waiting.Load) {
		s.searches.Store(0)
		for since := time.Now(); time.Since(since) < postponeTime && s.mayPostpone(); {
			if !s.sleep(time.After(restTime)) {
				return
			}
		}
		s.roundStart.Store(s.d.load.flushes.Load())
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
		if !s.sleep(nil) {
			return false
		}
	}
	return true
}

// sleep waits for notify or for the timer, which may be nil. It returns false if the database is closing.
func (s *scheduler) sleep(timer <-chan time.Time) bool {
	select {
	case <-s.stop:
		return false
	case <-s.wake:
	case <-timer:
	}
	return true
}

// mayPostpone reports whether the pending Pebble compactions may wait until more memtables have been flushed.
func (s *scheduler) mayPostpone() bool {
	if !s.d.load.comesFirst() || s.expedited() || s.searches.Load() >= postponeSearches ||
		descriptors.Process.Tables() < postponeOpenTables {
		return false
	}
	u, err := s.e.FS.GetDiskUsage(s.e.Path(s.d.name))
	return err == nil && u.AvailBytes >= postponeFreeBytes && s.d.DB.Metrics().Levels[0].Sublevels < postponeDepth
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
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) { go s.run(db) }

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
