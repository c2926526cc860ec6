package cmdline

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// TuneGC sets GOGC after each garbage collection, until ctx ends.
//
// By default, Go lets the heap grow by its whole size between two collections. But a
// collection spends time only on memory with pointers, and much of a member's heap has
// none: log entries, values and, in a build without cgo, Pebble's cache and memtables.
// TuneGC lets the heap grow less, as long as collections stay cheap and infrequent. At a
// light load, it lets a small heap grow to three times its size.
func TuneGC(ctx context.Context) {
	percent, previous := maxPercent, readHeap()
	var adjust func()
	adjust = func() {
		if ctx.Err() != nil {
			return
		}
		now := readHeap()
		// Skip small adjustments, because setting the GC percentage stops the world.
		if next := gcPercent(previous, now); next < percent*4/5 || next > percent*5/4 {
			debug.SetGCPercent(next)
			percent = next
		}
		previous = now
		afterNextGC(adjust)
	}
	afterNextGC(adjust)
}

// afterNextGC calls f once, after the next garbage collection.
func afterNextGC(f func()) { runtime.AddCleanup(new([32]byte), func(f func()) { f() }, f) }

// heap describes the memory of the program, including stacks, in bytes.
type heap struct {
	at        time.Time
	live      float64
	scanned   float64 // the part of live that has pointers; stacks count stackCost times
	allocated float64 // since the program started
}

func readHeap() heap {
	samples := []metrics.Sample{
		{Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) float64 { return float64(samples[i].Value.Uint64()) }
	stacks := value(0)
	return heap{at: time.Now(), live: value(1) + stacks, scanned: value(2) + stackCost*stacks, allocated: value(3)}
}

const (
	growthPerScanned = 2                      // bytes that may be allocated for each scanned byte
	stackCost        = 3                      // scanning a byte of a stack takes about as long as so many bytes of the heap
	minInterval      = 300 * time.Millisecond // desired minimum time between two collections
	minPercent       = 20
	maxPercent       = 100

	idealInterval = 15 * time.Second // desired time between two collections
	idealGrowth   = 32 << 20         // the most bytes by which the heap grows to reach that interval

	// A load is light if it allocates less than lightRate bytes per second. Garbage collections then dominate the tail
	// latency, so the limits idealGrowth and maxPercent are multiplied by lightFactor.
	lightRate   = 16 << 20
	lightFactor = 2
)

// gcPercent computes a GOGC value from the heap statistics of two consecutive garbage collections.
func gcPercent(previous, now heap) int {
	bytesPerSecond := (now.allocated - previous.allocated) / max(now.at.Sub(previous.at), time.Millisecond).Seconds()
	growth := max(growthPerScanned*now.scanned, bytesPerSecond*minInterval.Seconds())
	// Spend a little more memory to collect less often: each collection delays requests by milliseconds.
	ideal, live := bytesPerSecond*idealInterval.Seconds(), max(now.live, 1)
	limit := min(idealGrowth, live*maxPercent/100)
	if bytesPerSecond < lightRate {
		limit *= lightFactor
	}
	return int(max(min(100*growth/live, maxPercent), 100*min(ideal, limit)/live, minPercent))
}
