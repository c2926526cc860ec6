package engine

import (
	"sync/atomic"
	"time"
)

// These constants throttle flushes, Pebble compactions and the deletion of compacted history. All members do that work
// at the same moments, so with few cores it would delay requests on all of them. It therefore runs in short time slices
// with pauses in between, unless the store is idle, a caller waits for the work, or the work falls behind.

const (
	workSlice  = 300 * time.Microsecond
	pauseRatio = 10                    // a pause is up to this many times as long as the work before it
	maxPause   = 10 * time.Millisecond // the work may have waited for a core or for the disk
	smallJob   = 64 << 10              // bytes that a job reads or buffers without a pause

	restTime  = 300 * time.Millisecond // after this time without a write, a database is idle
	burstTime = time.Second            // pauses stop if writes reach Options.FlushBytes in less than this time
)

// load tracks the recent writes to a database, and the callers that wait for its background work. Its times are
// nanoseconds since the database was opened.
type load struct {
	opened    time.Time
	busyUntil atomic.Int64 // restTime after the last write
	burstEnd  atomic.Int64
	flushes   atomic.Int64 // number of finished flushes
	hurried   atomic.Int32 // number of callers that wait for a purge or a merge
	flushing  atomic.Int32 // number of callers that wait for a flush

	flushBytes int64
	// filled is the number of bytes written since the time filledAt. Both are guarded by Database.LockWrites.
	filled, filledAt int64
}

func (l *load) now() int64 { return int64(time.Since(l.opened)) }

// age returns the number of flushes plus the number of five-second periods since the database was opened. See paceMerge.
func (l *load) age() int64 { return l.flushes.Load() + l.now()/int64(5*time.Second) }

// comesFirst reports whether the write load currently takes priority over background work.
func (l *load) comesFirst() bool { return l.hurried.Load() == 0 && l.now() < l.busyUntil.Load() }

// NoteWrite records a write of n bytes, to track the write load. The caller must hold [Database.LockWrites].
func (d *Database) NoteWrite(n int64) {
	l, now := &d.load, d.load.now()
	l.busyUntil.Store(now + int64(restTime))
	if l.filled += n; l.filled >= l.flushBytes {
		if now-l.filledAt < int64(burstTime) {
			l.burstEnd.Store(now + int64(burstTime))
		}
		l.filled, l.filledAt = 0, now
	}
}

// Hurry makes all background work run without pauses, until done is called.
func (d *Database) Hurry() (done func()) {
	d.load.hurried.Add(1)
	return func() { d.load.hurried.Add(-1) }
}

// pacer throttles one kind of background work, by pausing it between short time slices. Any goroutine may use it.
type pacer struct{ sliceStart atomic.Int64 }

// pace throttles background work, which must call it frequently. After the work has run for a time d >= workSlice, pace
// may sleep for up to ratio*d. It returns the time slept.
func (p *pacer) pace(l *load, ratio int64) (pause time.Duration) {
	now := l.now()
	worked := time.Duration(now - p.sliceStart.Load())
	if worked < workSlice {
		return 0
	}
	// If maxPause or more has passed since the last time slice began, assume that the time was spent idle between two
	// jobs, and don't pause for it.
	if worked < maxPause && ratio > 0 && l.comesFirst() && now >= l.burstEnd.Load() {
		pause = min(worked*time.Duration(ratio), maxPause)
		p.sliceStart.Store(now + int64(pause))
		time.Sleep(pause)
	}
	p.resume(l)
	return pause
}

// resume starts a new time slice of background work, from which the next pause is computed.
func (p *pacer) resume(l *load) { p.sliceStart.Store(l.now()) }

// paceReads returns a function that throttles the verification of a snapshot, and must be called before each read of n
// bytes. The function pauses while the database is busy, and then calls limit(n).
func (d *Database) paceReads(limit func(n int) error) func(n int) error {
	var p pacer
	var read int64
	p.resume(&d.load)
	return func(n int) error {
		if read += int64(n); read > smallJob {
			p.pace(&d.load, pauseRatio/2) // the log grows until the snapshot is verified
		}
		before := d.load.now()
		err := limit(n)
		p.sliceStart.Add(d.load.now() - before) // waiting for the limit is not work
		return err
	}
}

// PaceScan returns a function that throttles a scan in favor of writes. The scan calls it with the number of bytes just
// read. Throttling ends once the pauses add up to the given duration.
func (d *Database) PaceScan(total time.Duration) func(n int) {
	var p pacer
	var read int
	p.resume(&d.load)
	return func(n int) {
		if read += n; read < smallJob/4 || total <= 0 {
			return // reading the clock for each small key would slow the scan
		}
		read = 0
		before := d.load.now()
		p.pace(&d.load, pauseRatio/2)
		total -= time.Duration(d.load.now() - before)
	}
}

// paceFlush throttles a memtable flush, unless half of the data for the next flush has already been written. It reports
// whether it paused.
func (d *Database) paceFlush() bool {
	l := &d.load
	return l.flushing.Load() == 0 && d.Unflushed.Load() < l.flushBytes*3/2 && d.flushPacer.pace(l, pauseRatio) > 0
}

// paceMerge throttles a Pebble compaction, and reports whether it paused. The pauses shrink with each flush
// during the current round of compactions, so that compactions keep up with writes. They also shrink with time, so that a
// large store gets its space back within minutes.
func (d *Database) paceMerge() bool {
	return d.mergePacer.pace(&d.load, pauseRatio-(d.load.age()-d.scheduler.roundStart.Load())) > 0
}
