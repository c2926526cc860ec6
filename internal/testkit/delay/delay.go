// Package delay gives unmodified servers a slower disk and a slower network.
//
// The calling process does the waiting and the copying, so they don't count as the servers' CPU time.
package delay

import (
	"sync/atomic"
	"time"
)

// Delay delays syncs, reads of files or network traffic, and counts what it has delayed.
type Delay struct {
	Duration       time.Duration
	BytesPerSecond int // limits each direction of each connection of Relay; 0 means no limit

	// Suspended switches the delay off while it is true. The bandwidth limit still applies.
	Suspended atomic.Bool

	count, waited, bytes atomic.Int64
}

// Totals describes what a Delay has delayed.
type Totals struct {
	Count  int64         // syncs, or reads from a file or a connection
	Waited time.Duration // the sum of their actual delays, which are longer on a busy machine
	Bytes  int64         // of network traffic
}

// Reset returns the totals and resets them to zero.
func (d *Delay) Reset() Totals {
	return Totals{Count: d.count.Swap(0), Waited: time.Duration(d.waited.Swap(0)), Bytes: d.bytes.Swap(0)}
}

// Mean returns the mean of the actual delays, or 0 if there were none.
func (t Totals) Mean() time.Duration { return t.Waited / time.Duration(max(t.Count, 1)) }

// wait sleeps until d.Duration has passed since begin.
func (d *Delay) wait(begin time.Time) {
	if d.Suspended.Load() {
		return
	}
	Sleep(d.Duration - time.Since(begin))
	d.count.Add(1)
	d.waited.Add(int64(time.Since(begin)))
}
