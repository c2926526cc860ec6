package budget

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/fair"
)

// Slots limits how many requests do some work at the same time. Waiting flows take turns. Its methods are safe for
// concurrent use.
type Slots struct {
	maxBytes int64

	mu    sync.Mutex
	free  int
	queue fair.Queue[chan error] // a waiter receives nil when it has a slot
}

// NewSlots returns n free slots. The requests that wait for them may hold maxBytes of memory.
func NewSlots(n int, maxBytes int64) *Slots { return &Slots{free: n, maxBytes: maxBytes} }

// Turn describes a request for a slot.
type Turn struct {
	Flow  fair.Flow
	Cost  time.Duration // how long the request is expected to keep the slot
	Bytes int64         // the memory that the request holds while it waits
}

// Run calls work when a slot is free. If ctx ends first, Run returns the error of ctx.
func (s *Slots) Run(ctx context.Context, c Client, work func()) error {
	if err := s.Acquire(ctx, Turn{Flow: c.Flow("", nil), Cost: 1}); err != nil {
		return err
	}
	defer s.Release()
	if err := ctx.Err(); err != nil {
		return err
	}
	work()
	return nil
}

// TryAcquire takes a slot if one is free, and reports whether it did.
func (s *Slots) TryAcquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free == 0 {
		return false
	}
	s.free--
	return true
}

// Full reports whether all slots are taken.
func (s *Slots) Full() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.free == 0
}

// Acquire waits for a slot. The errors are [fair.ErrFull] and that of ctx.
func (s *Slots) Acquire(ctx context.Context, t Turn) error {
	w := t.waiter()
	s.mu.Lock()
	s.queue.Add(w)
	s.admit()
	for s.queue.Bytes() > s.maxBytes {
		refused := s.queue.Excess()
		s.queue.Remove(refused)
		refused.Value <- fair.ErrFull
	}
	s.mu.Unlock()
	return s.await(ctx, w)
}

// Yield gives up the caller's slot, and waits for the next turn of its flow. It is never refused for lack of memory.
// If ctx ends first, Yield returns the error of ctx, and the caller has no slot.
func (s *Slots) Yield(ctx context.Context, f fair.Flow, cost time.Duration) error {
	return s.nextTurn(ctx, Turn{Flow: f, Cost: cost}, 1)
}

// Resume is like [Slots.Yield], for an unfinished request that has already released its slot.
func (s *Slots) Resume(ctx context.Context, f fair.Flow, cost time.Duration) error {
	return s.nextTurn(ctx, Turn{Flow: f, Cost: cost}, 0)
}

// nextTurn queues an unfinished request, frees the slots that it holds, and waits for a slot.
func (s *Slots) nextTurn(ctx context.Context, t Turn, held int) error {
	w := t.waiter()
	s.mu.Lock()
	s.queue.AddFront(w) // so that a flow has few unfinished requests
	s.free += held
	s.admit()
	s.mu.Unlock()
	return s.await(ctx, w)
}

func (t Turn) waiter() *fair.Waiter[chan error] {
	return &fair.Waiter[chan error]{Flow: t.Flow, Cost: int64(t.Cost), Bytes: t.Bytes, Since: time.Now(), Value: make(chan error, 1)}
}

// await returns nil when w has a slot.
func (s *Slots) await(ctx context.Context, w *fair.Waiter[chan error]) error {
	select {
	case err := <-w.Value:
		return err
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.Remove(w) {
		return ctx.Err()
	}
	return <-w.Value
}

// Release frees the caller's slot.
func (s *Slots) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free++
	s.admit()
}

func (s *Slots) admit() {
	for ; s.free > 0 && s.queue.Len() > 0; s.free-- {
		s.queue.Serve().Value <- nil
	}
}

// Waiting describes the requests that wait for a slot.
func (s *Slots) Waiting() fair.Waiting {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.Waiting()
}
