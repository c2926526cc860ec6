package engine

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// This file adapts the memory use of the memtables and the block cache to the load. Pebble fixes their sizes when it
// opens a database, so the engine configures small memtables and a cache of the maximum size, and then does two things:
//
//   - It delays a flush while commands are being applied. More memtables fill meanwhile, and Pebble writes them to one
//     table. So heavy writes to a large store cause large flushes, which need fewer merges. Under any other load, there
//     are only two memtables.
//   - It limits the cache to the number of bytes recently read from disk, by reserving the rest of its capacity. So the
//     cache grows while reads miss it, and otherwise shrinks until they miss again. A slow read is counted as a large
//     one, so a slow disk gets a large cache.

const (
	// memTablesPerFlush is Options.FlushBytes divided by the size of one memtable.
	memTablesPerFlush = 4
	// maxFlushDelay is the longest time for which a flush is delayed.
	maxFlushDelay = 10 * time.Second
	// burstPause is the time without a long queue of memtables after which a burst of writes counts as over.
	burstPause = 3 * time.Second
	// readWindow is the time for which a read from disk enlarges the cache. The effect decays exponentially.
	readWindow = 8 * time.Second
	// bytesPerMicrosecond converts the duration of a read to bytes. With it, the cache grows to 128 MiB if reads wait
	// for the disk for 3 % of the time.
	bytesPerMicrosecond = 512
	// minAdjustInterval limits the rate of adjustments, because each one reads Pebble's metrics.
	minAdjustInterval = 10 * time.Millisecond
)

// diskTraffic counts the bytes that an engine reads and writes, for [Engine.adjustMemory]. Any goroutine may use it.
type diskTraffic struct {
	read, written atomic.Int64  // since the last adjustment
	wake          chan struct{} // has a value if an adjustment is due
}

// countTraffic adds n to a counter of e.traffic, and wakes adjustMemory if an adjustment is due.
func (e *Engine) countTraffic(counter *atomic.Int64, n int) {
	if counter.Add(int64(n)) >= e.adjustThreshold() {
		wait.Notify(e.traffic.wake)
	}
}

// countRead counts a read of n bytes from a table or blob file.
func (e *Engine) countRead(n int, took time.Duration) {
	e.countTraffic(&e.traffic.read, max(n, int(min(took, time.Second).Microseconds())*bytesPerMicrosecond))
}

// adjustThreshold returns the number of bytes read or written after which the memory is adjusted. It is small enough
// that at most one memtable becomes full while that many bytes are written.
func (e *Engine) adjustThreshold() int64 { return e.FlushBytes / memTablesPerFlush / 4 }

// adjustMemory resizes the cache and decides when a delayed flush may proceed. It runs until d is retired.
func (e *Engine) adjustMemory(d *Database) {
	var recentReads float64
	var flushed flushedMemTables
	release := func() {}
	defer func() { release() }()
	for last := time.Now(); ; {
		now, flushes := time.Now(), d.load.flushes.Load()
		recentReads *= math.Exp(-now.Sub(last).Seconds() / readWindow.Seconds())
		recentReads, last = min(recentReads+float64(e.traffic.read.Swap(0)), float64(e.CacheBytes)), now
		e.traffic.written.Store(0)

		metrics := d.DB.Metrics()
		m := &metrics.MemTable
		if int64(m.Size) > e.delayLimit(LiveBytes(metrics), metrics.Levels[0].Sublevels) {
			d.flushDelay.skip(flushes + 1)
		}
		// Pebble counts the memtables as part of the cache. Adding FlushBytes/2 leaves room for blocks even after the
		// next memtable is allocated. The max is needed because ZombieSize underflows if Size includes large batches.
		used := int64(max(m.Size, m.Size+m.ZombieSize)) + int64(recentReads) + e.FlushBytes/2
		release()
		release = e.cache.Reserve(int(max(e.CacheBytes-used, 0)))

		flushed.free(e, d, m.Count)

		var tick <-chan time.Time
		if int64(recentReads) >= e.adjustThreshold() || flushed.flushesLeft > 0 {
			tick = time.After(wait.UntilTick(time.Second))
		}
		select {
		case <-e.traffic.wake:
		case <-tick:
		case <-d.current.Done():
		}
		if wait.Sleep(d.current, minAdjustInterval-time.Since(now)) != nil {
			return
		}
	}
}

// delayLimit returns the size of the memtables above which a flush is no longer delayed. depth is the number of
// overlapping tables in level 0. A flush takes only the memtables that were full when it began, so the average flush
// writes about half of the limit.
func (e *Engine) delayLimit(liveBytes int64, depth int32) int64 {
	// Large flushes save little in a small store, because its merges are short.
	limit := 2 * min(e.FlushBytes, liveBytes)
	// Each flush adds one to the depth, and writes stall for seconds if that reaches its limit. So flush less often
	// while merges are behind, but before the memtables stall the writes.
	limit *= 1 + int64(depth)/(2*mergeDepth)
	return min(limit, int64(e.maxMemTables())*e.FlushBytes/memTablesPerFlush*3/4)
}

// flushedMemTables frees the memory that Pebble retains after a burst of writes.
//
// Pebble removes flushed memtables and large batches from its queue by reslicing. So the garbage collector can't free
// them until the queue has moved to a new array. Each flush appends a memtable to the queue, even if the previous one
// is empty, so enough flushes of an idle database cause that move.
type flushedMemTables struct {
	flushesLeft int       // an upper bound of the unused capacity of the queue's array
	longAt      time.Time // when the queue was last long
}

// free flushes d once, if a burst has ended and d is idle. queued is the length of Pebble's queue.
func (f *flushedMemTables) free(e *Engine, d *Database, queued int64) {
	switch {
	case queued > memTablesPerFlush:
		f.flushesLeft, f.longAt = 2*e.maxMemTables(), time.Now()
	case f.flushesLeft > 0 && time.Since(f.longAt) > burstPause && d.load.now() > d.load.busyUntil.Load():
		f.flushesLeft--
		_ = e.Flush(d) // after an error, the memory only stays in use
	}
}

// flushDelay decides how long the flushes of a database wait before they write.
type flushDelay struct {
	until   atomic.Int64 // the end of the current flush's delay, on the clock of load.now
	skipped atomic.Int64 // flushes up to this number, as counted by load.flushes, are not delayed
	changes wait.Changes // notified when skipped changes
}

// skip ends or prevents the delay of the flushes up to the given number.
func (f *flushDelay) skip(flush int64) {
	for old := f.skipped.Load(); old < flush && !f.skipped.CompareAndSwap(old, flush); {
		old = f.skipped.Load()
	}
	f.changes.Notify()
}

// flushPromptly lets the running flush and the next one proceed without a delay. Those two flushes cover all batches
// that were written before the call.
func (d *Database) flushPromptly() { d.flushDelay.skip(d.load.flushes.Load() + 2) }

// flushBegan sets the delay of a flush that Pebble has just started.
func (d *Database) flushBegan() {
	until := d.load.now()
	if d.load.comesFirst() {
		until += int64(maxFlushDelay)
	}
	d.flushDelay.until.Store(until)
	wait.Notify(d.engine.traffic.wake)
}

// delayFlush waits until the running flush may create a file.
func (d *Database) delayFlush() {
	f := &d.flushDelay
	if left := time.Duration(f.until.Load() - d.load.now()); left > 0 {
		f.changes.Await(d.current, left, func() bool { return f.skipped.Load() > d.load.flushes.Load() })
	}
}
