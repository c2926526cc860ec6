package wait

import (
	"context"
	"sync"
	"time"
)

// PollInterval is how often a [Polled] reads its value while a goroutine waits.
const PollInterval = 10 * time.Millisecond

// Polled lets goroutines wait for a value whose changes nobody announces. One timer reads the value for all of them,
// and wakes them only if it has changed, so the cost of waiting doesn't depend on their number.
type Polled[T comparable] struct {
	Read func() T // returns the current value; it must not block

	mu      sync.Mutex
	last    T
	changed chan struct{} // closed and replaced when last changes
	waiters int
	polling bool // poll is scheduled
}

// AwaitChange waits until the value differs from seen, the timeout expires or ctx ends. It returns the latest value,
// and the error of ctx. The timeout may be [NoTimeout].
func (p *Polled[T]) AwaitChange(ctx context.Context, timeout time.Duration, seen T) (T, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last != seen { // either of them may be the older one
		if p.refresh(); p.last != seen {
			return p.last, ctx.Err()
		}
	}
	if p.waiters++; !p.polling {
		p.polling, p.changed = true, make(chan struct{})
		time.AfterFunc(PollInterval, p.poll)
	}
	changed := p.changed
	p.mu.Unlock()
	select {
	case <-changed:
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiters--
	if !IsClosed(changed) { // the value may have changed since the last poll
		p.refresh()
	}
	return p.last, ctx.Err()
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
	if p.polling = p.waiters > 0; p.polling {
		p.refresh()
		time.AfterFunc(PollInterval, p.poll)
	}
}

// refresh reads the value, and wakes the waiters if it has changed. p.mu must be held.
func (p *Polled[T]) refresh() {
	v := p.Read()
	if v != p.last && p.polling {
		close(p.changed)
		p.changed = make(chan struct{})
	}
	p.last = v
}
