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

// repeat calls ask until ctx ends, as often as RFC 6762, section 5.2, allows: after 20 to 120 ms,
// then after pace.Min, and then after pauses that at least double each time, up to pace.Max. It
// starts again when changed reports that the network has changed.
//
// ask returns the time at which it sent the query, or the zero time if it could not.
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
			// Wait 5 % longer than the pause between queries requires, because the operating system may have sent the
			// last query late.
			again = changesBefore(ctx, asked.Add(pause+pause/20), changed)
			pause = wait.Backoff(time.Since(asked), pace.Min, pace.Max)
		}
	}
}

// changesBefore sleeps until the given time or until ctx ends. Meanwhile it polls changed, and
// returns true as soon as changed does.
func changesBefore(ctx context.Context, until time.Time, changed func() bool) bool {
	for time.Now().Before(until) && ctx.Err() == nil {
		if wait.Sleep(ctx, min(time.Until(until), linksInterval)) == nil && changed() {
			return true
		}
	}
	return false
}
