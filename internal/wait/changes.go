package wait

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

// NoTimeout makes [Changes.Await] wait without a time limit.
const NoTimeout = time.Duration(math.MaxInt64)

// Changes lets goroutines wait for a condition without polling. The zero value is ready for use.
type Changes struct {
	mu      sync.Mutex
	waiters []*waiter
}

type waiter struct {
	ready func() bool
	done  chan struct{}
}

// Notify wakes the callers of Await whose condition holds now. Call it after each change of anything
// that a condition reads.
func (c *Changes) Notify() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiters = slices.DeleteFunc(c.waiters, func(w *waiter) bool {
		if !w.ready() {
			return false
		}
		close(w.done)
		return true
	})
}

// Await waits until the condition holds or the timeout expires. It returns false if ctx has ended.
//
// The condition must be quick and must not block. It is evaluated on the goroutine that calls Notify, so that a
// change wakes only the callers that it affects.
func (c *Changes) Await(ctx context.Context, timeout time.Duration, ready func() bool) bool {
	w := &waiter{ready, make(chan struct{})}
	c.mu.Lock()
	c.waiters = append(c.waiters, w)
	c.mu.Unlock()
	c.Notify() // the change may have come before the call

	var expired <-chan time.Time
	if timeout != NoTimeout {
		expired = time.After(timeout)
	}
	select {
	case <-w.done:
	case <-expired:
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiters = slices.DeleteFunc(c.waiters, func(other *waiter) bool { return other == w })
	return ctx.Err() == nil
}
