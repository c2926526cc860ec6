// Package wait provides cancellable sleeps, backoff between retries, non-blocking notifications, waiting for a
// condition, and pauses that throttle background work.
package wait

import (
	"context"
	"sync"
	"time"
)

// Sleep waits for d. If ctx ends first, it returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 { // the select below could return nil even if ctx has already ended
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Tick waits until the clock shows the next multiple of interval. If ctx ends first, it returns the error of ctx.
//
// Use it for periodic checks that continue while a member is idle. Waking the process costs much more than a check, and
// with Tick the checks run at the same moments and share one wake-up.
func Tick(ctx context.Context, interval time.Duration) error { return Sleep(ctx, UntilTick(interval)) }

// UntilTick returns how long [Tick] would wait. The result is positive, and at most interval.
func UntilTick(interval time.Duration) time.Duration {
	now := time.Now()
	return interval - now.Sub(now.Truncate(interval))
}

// Backoff returns the next pause between retries: twice the previous pause, but between least and most. Pass zero
// for the first pause. If least is greater than most, the result is most.
func Backoff[D ~int64](previous, least, most D) D {
	if previous > most/2 { // doubling could overflow
		return most
	}
	return min(max(2*previous, least), most)
}

// Notify sends to a channel of capacity 1, unless there is a value in it already.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether c is closed. Nothing may be sent to c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Each calls f for all items at the same time, and waits until the calls have returned.
func Each[T any](items []T, f func(i int, item T)) {
	var group sync.WaitGroup
	for i, item := range items {
		group.Go(func() { f(i, item) })
	}
	group.Wait()
}

// Go calls f in a goroutine, with a context that it also returns. That context ends when ctx ends, when f returns, or
// when stop is called. The caller must call stop, which waits until f has returned.
func Go(ctx context.Context, f func(context.Context)) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		f(ctx)
	})
	return ctx, func() {
		cancel()
		running.Wait()
	}
}
