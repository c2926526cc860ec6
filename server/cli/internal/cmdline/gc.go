package cmdline

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// TuneGC sets GOGC after each garbage collection and every few seconds, until ctx ends.
//
// By default, Go lets the heap double between collections, whatever the load. But a collection spends time only on
// memory with pointers, and much of a member's heap has none: log entries, values and, in a build without cgo, Pebble's
// cache and memtables. TuneGC lets the heap grow only while the saving in CPU time outweighs the extra memory; see
// gcPercent. When a burst of allocations ends, TuneGC returns the unused memory to the operating system.
func TuneGC(ctx context.Context) {
	collected := make(chan struct{}, 1)
	var notify func()
	notify = func() {
		if ctx.Err() == nil {
			wait.Notify(collected)
			afterNextGC(notify)
		}
	}
	afterNextGC(notify)
	percent, h := 100, readHeap(heap{})
	go func() {
		var bursts burstDetector
		for {
			select {
			case <-collected:
			case <-time.After(wait.UntilTick(rateWindow)):
			case <-ctx.Done():
				return
			}
			h = readHeap(h)
			// Skip small adjustments, because setting the GC percentage stops the world.
			if next := gcPercent(h); next < percent*4/5 || next > percent*5/4 {
				debug.SetGCPercent(next)
				percent = next
			}
			if bursts.releaseIsDue(h) {
				debug.FreeOSMemory()
			}
		}
	}()
}

// burstDetector detects the end of a burst of allocations. Under a light load, the Go runtime would otherwise keep the
// burst's memory for minutes.
type burstDetector struct {
	peak  float64   // the highest rate of allocations since the last burst ended
	again time.Time // when the memory is released a second time; zero if no second release is due
}

// releaseIsDue reports whether unused memory should be released now. A release is due when a burst ends, and again
// after shrinkTime, when the store's caches have shrunk.
func (b *burstDetector) releaseIsDue(h heap) bool {
	switch b.peak = max(b.peak, h.rate); {
	case b.peak > burstRate && h.rate < b.peak/8:
		b.peak, b.again = 0, h.at.Add(shrinkTime)
	case b.peak <= burstRate && !b.again.IsZero() && h.at.After(b.again):
		b.again = time.Time{}
	default:
		return false
	}
	return true
}

// afterNextGC calls f once, after the next garbage collection.
func afterNextGC(f func()) { runtime.AddCleanup(new([32]byte), func(f func()) { f() }, f) }

// heap describes the memory of the program, including stacks, in bytes.
type heap struct {
	at        time.Time
	live      float64
	scanned   float64 // the part of live that has pointers, with stacks multiplied by stackCost
	allocated float64 // since the program started
	rate      float64 // allocated per second, on average over the last rateWindow
}

// readHeap returns the current state of the heap. It computes the rate from the previous state.
func readHeap(previous heap) heap {
	samples := []metrics.Sample{
		{Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) float64 { return float64(samples[i].Value.Uint64()) }
	stacks := value(0)
	h := heap{at: time.Now(), live: value(1) + stacks, scanned: value(2) + stackCost*stacks, allocated: value(3)}
	elapsed := max(h.at.Sub(previous.at), time.Millisecond).Seconds()
	kept := math.Exp(-elapsed / rateWindow.Seconds())
	h.rate = kept*previous.rate + (1-kept)*(h.allocated-previous.allocated)/elapsed
	return h
}

const (
	stackCost  = 3 // time to scan a byte of a stack, relative to a byte of the heap
	rateWindow = 2 * time.Second
	burstRate  = 2 << 20 // bytes per second
	shrinkTime = 30 * time.Second

	// growthTime sets the trade-off between memory and CPU time. If the program allocates heap.scanned bytes in this
	// time, the heap may grow by that many bytes between collections.
	growthTime = 9 * time.Second
	maxGrowth  = 32 << 20 // limit on growth in bytes; a heap that is larger than this may double
	minPercent = 10
)

// gcPercent returns the value of GOGC for the heap h.
//
// If the heap grows by g bytes between collections, their CPU time is proportional to scanned*rate/g. The sum of that
// cost and the cost of the g bytes is lowest if g is proportional to the square root of scanned*rate (Kirisame, Shenoy
// and Panchekha, "Optimal Heap Limits for Reducing Browser Memory Use", 2022).
func gcPercent(h heap) int {
	growth := min(math.Sqrt(h.scanned*h.rate*growthTime.Seconds()), max(h.live, maxGrowth))
	return max(int(100*growth/max(h.live, 1<<20)), minPercent)
}
