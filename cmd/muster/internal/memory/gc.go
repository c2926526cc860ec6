package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// TuneGC sets GOGC after each garbage collection, until ctx ends.
//
// By default, Go lets the heap grow by its whole size between two collections. But a
// collection spends time only on memory with pointers, and much of a member's heap has
// none: log entries, values and, in a build without cgo, Pebble's cache and memtables.
// TuneGC lets the heap grow in proportion to the memory that a collection scans.
func TuneGC(ctx context.Context) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/scan/stack:bytes"},
	}
	var adjust func(current int)
	adjust = func(current int) {
		if ctx.Err() != nil {
			return
		}
		metrics.Read(samples)
		live, scanned, stacks := samples[0].Value.Uint64(), samples[1].Value.Uint64(), samples[2].Value.Uint64()
		// Skip small changes, because each change stops all goroutines.
		if next := gcPercent(live+stacks, scanned+stacks); next < current*4/5 || next > current*5/4 {
			debug.SetGCPercent(next)
			current = next
		}
		runtime.AddCleanup(new([32]byte), adjust, current) // runs after the next collection
	}
	adjust(maxPercent)
}

const (
	growthPerScanned = 2 // bytes that may be allocated for each scanned byte
	minPercent       = 20
	maxPercent       = 100
)

// gcPercent returns GOGC for a program with the given number of live bytes, of which a
// collection scans the given number.
func gcPercent(live, scanned uint64) int {
	if live == 0 { // before the first collection
		return maxPercent
	}
	return int(min(max(100*growthPerScanned*scanned/live, minPercent), maxPercent))
}
