package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Timeouts creates cheap contexts for requests that rarely time out. They behave like those from [context.WithTimeout],
// but start a timer only when their Done method is called. Hot paths avoid the timer by calling the package function
// [Done] instead.
type Timeouts struct {
	Timeout time.Duration

	period atomic.Pointer[period]
}

// period is a short time window. All contexts that a [Timeouts] creates within it share one channel instead of each
// having a timer. The window is shorter than the timeout, so none of these contexts can expire before the window
// closes.
type period struct {
	end   time.Time
	ended chan struct{}
}

// With returns a context that ends with parent, after the timeout, or when cancel is called.
func (t *Timeouts) With(parent context.Context) (_ context.Context, cancel context.CancelFunc) {
	now := time.Now()
	deadline := now.Add(t.Timeout)
	if d, ok := parent.Deadline(); ok && !d.After(deadline) {
		return parent, func() {}
	}
	p := t.period.Load()
	if p == nil || !now.Before(p.end) {
		p = &period{end: now.Add(t.Timeout / 2), ended: make(chan struct{})}
		time.AfterFunc(t.Timeout/2, func() { close(p.ended) })
		t.period.Store(p)
	}
	c := &lazyTimeout{parent: parent, deadline: deadline, recheck: p.ended}
	return c, c.cancel
}

// Done returns the channels on which to wait for the end of ctx. If done is closed, ctx has ended. If recheck is closed,
// the caller must call Done again. recheck is nil unless ctx comes from [Timeouts.With].
func Done(ctx context.Context) (done, recheck <-chan struct{}) {
	if c, ok := ctx.(*lazyTimeout); ok && c.early() {
		return c.parent.Done(), c.recheck
	}
	return ctx.Done(), nil
}

// lazyTimeout is the context that [Timeouts.With] returns. It starts a timer only when one is needed.
type lazyTimeout struct {
	parent   context.Context //nolint:containedctx // it is a context itself
	deadline time.Time
	recheck  <-chan struct{} // closed before the deadline

	mu        sync.Mutex
	canceled  bool
	timed     context.Context //nolint:containedctx // nil until the timer is needed
	stopTimer context.CancelFunc
}

// early reports whether c is still in its initial state: not canceled, without a timer, and too young to have timed
// out. In that state, only the parent context can have ended.
func (c *lazyTimeout) early() bool {
	select {
	case <-c.recheck:
		return false
	default:
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.canceled && c.timed == nil
}

// withTimer returns a standard context, backed by a real timer, that is equivalent to c.
func (c *lazyTimeout) withTimer() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed == nil {
		if c.timed, c.stopTimer = context.WithDeadline(c.parent, c.deadline); c.canceled {
			c.stopTimer()
		}
	}
	return c.timed
}

func (c *lazyTimeout) cancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.canceled = true; c.timed != nil {
		c.stopTimer()
	}
}

// Deadline implements context.Context.
func (c *lazyTimeout) Deadline() (time.Time, bool) { return c.deadline, true }

// Done implements context.Context.
func (c *lazyTimeout) Done() <-chan struct{} { return c.withTimer().Done() }

// Err implements context.Context.
func (c *lazyTimeout) Err() error {
	if c.early() && c.parent.Err() == nil {
		return nil
	}
	return c.withTimer().Err()
}

// Value implements context.Context. It must delegate to c.timed, because context.Cause finds the cause through Value.
func (c *lazyTimeout) Value(key any) any {
	c.mu.Lock()
	ctx := c.timed
	c.mu.Unlock()
	if ctx == nil {
		ctx = c.parent
	}
	return ctx.Value(key)
}
