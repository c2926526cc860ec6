package wait

import (
	"context"
	"sync"
	"time"
)

// PollInterval is how often a [Polled] reads its value while a goroutine waits.
const PollInterval = 10 * time.Millisecond

// Polled lets goroutines wait for a value whose changes nobody announces. One timer reads the value for all of them,
// and wakes them only if it has changed. So while it stays the same, the cost of waiting doesn't depend on their number.
type Polled[T comparable] struct {
	Read func() T // returns the current value; it must not block

	mu      sync.Mutex
	last    T
	differs bool          // a waiter has seen another value than last
	changed chan struct{} // closed by the poll that finds a change; nil while no poll is scheduled
	waiters int
}

// AwaitChange waits until the value may differ from seen, the timeout expires or ctx ends. It returns the current value,
// and the error of ctx. The timeout may be [NoTimeout].
func (p *Polled[T]) AwaitChange(ctx context.Context, timeout time.Duration, seen T) (T, error) {
	p.mu.Lock()
	if p.changed == nil {
		p.last, p.differs, p.changed = seen, false, make(chan struct{})
		time.AfterFunc(PollInterval, p.poll)
	}
	p.waiters++
	p.differs = p.differs || seen != p.last
	changed := p.changed
	p.mu.Unlock()
	select {
	case <-changed:
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiters--
	p.mu.Unlock()
	return p.Read(), ctx.Err()
}

// Await waits until done returns true, and calls it again after each change of the value. If ctx ends first, Await
// returns the error of ctx.
func (p *Polled[T]) Await(ctx context.Context, done func(T) bool) (err error) {
	for v := p.Read(); !done(v); {
		if v, err = p.AwaitChange(ctx, NoTimeout, v); err != nil {
			return err
		}
	}
	return nil
}

func (p *Polled[T]) poll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters == 0 {
		p.changed = nil
		return
	}
	if v := p.Read(); v != p.last || p.differs {
		close(p.changed)
		p.last, p.differs, p.changed = v, false, make(chan struct{})
	}
	time.AfterFunc(PollInterval, p.poll)
}
