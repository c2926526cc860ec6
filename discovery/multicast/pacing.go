package multicast

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/discovery/internal/look"
	"github.com/musterhq/muster/internal/wait"
)

const (
	linksInterval = 2 * time.Second  // how often the network interfaces are checked
	maxRetry      = 30 * time.Second // longest pause after a query could not be sent
)

// repeat sends queries until ctx ends, on the schedule of RFC 6762, section 5.2. The first query is sent after 20 to
// 120 ms. The pauses then start at pace.Min and at least double each time, up to pace.Max. The schedule restarts when
// the network changes.
//
// The ask callback sends one query and returns the time of sending, or the zero time on failure.
func repeat(ctx context.Context, pace look.Pace, changed func() bool, ask func() time.Time) {
	for ctx.Err() == nil {
		_ = wait.Sleep(ctx, 20*time.Millisecond+rand.N(100*time.Millisecond))
		pause, retry := pace.Min, pace.Min
		for again := false; ctx.Err() == nil && !again; {
			asked := ask()
			if asked.IsZero() {
				again = changesBefore(ctx, time.Now().Add(retry), changed)
				retry = wait.Backoff(retry, pace.Min, min(pace.Max, maxRetry))
				continue
			}
			// Add 5% to the required pause between queries, in case the operating system sent the last query late.
			again = changesBefore(ctx, asked.Add(pause+pause/20), changed)
			pause = wait.Backoff(time.Since(asked), pace.Min, pace.Max)
		}
	}
}

// changesBefore polls the callback, and reports whether it returns true before the deadline passes or ctx ends.
func changesBefore(ctx context.Context, until time.Time, changed func() bool) bool {
	for time.Now().Before(until) && ctx.Err() == nil {
		if wait.Sleep(ctx, min(time.Until(until), linksInterval)) == nil && changed() {
			return true
		}
	}
	return false
}
