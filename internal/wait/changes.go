package wait

import (
	"context"
	"math"
	"sync"
	"time"
)

// NoTimeout makes [Changes.Await] wait without a time limit.
const NoTimeout = time.Duration(math.MaxInt64)

// Changes lets goroutines wait for a condition without polling. The zero value is ready for use.
type Changes struct {
	mu      sync.Mutex
	waiters map[chan struct{}]func() bool // each channel is closed when its condition holds
}

// Notify wakes the callers of Await whose condition holds now. Call it after each change of anything
// that a condition reads.
func (c *Changes) Notify() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for done, ready := range c.waiters {
		if ready() {
			close(done)
			delete(c.waiters, done)
		}
	}
}

// Await waits until the condition holds or the timeout expires. It returns false if ctx has ended.
//
// The condition must be quick and must not block. It is evaluated on the goroutine that calls Notify, so that a
// change wakes only the callers that it affects.
func (c *Changes) Await(ctx context.Context, timeout time.Duration, ready func() bool) bool {
	c.mu.Lock()
	if ready() {
		c.mu.Unlock()
		return ctx.Err() == nil
	}
	if c.waiters == nil {
		c.waiters = map[chan struct{}]func() bool{}
	}
	done := make(chan struct{})
	c.waiters[done] = ready
	c.mu.Unlock()

	var expired <-chan time.Time
	if timeout != NoTimeout {
		expired = time.After(timeout)
	}
	select {
	case <-done:
	case <-expired:
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.waiters, done)
	return ctx.Err() == nil
}
