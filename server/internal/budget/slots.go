package budget

import (
	"context"
	"sync"
)

// Slots limits how many requests do some work at the same time. Waiting connections take
// turns. Its methods are safe for concurrent use.
type Slots struct {
	mu    sync.Mutex
	free  int
	queue queue
}

// NewSlots returns n free slots.
func NewSlots(n int) *Slots { return &Slots{free: n} }

// Run calls work when a slot is free. If ctx ends first, Run returns the error of ctx.
func (s *Slots) Run(ctx context.Context, c Client, work func()) error {
	w := newWaiter(nil)
	s.mu.Lock()
	s.queue.add(c.Conn, w)
	s.admit()
	s.mu.Unlock()
	defer s.leave(w)
	select {
	case <-w.admitted:
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	work()
	return nil
}

// leave takes w out of the queue, or frees its slot if it was admitted.
func (s *Slots) leave(w *waiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.queue.remove(w) {
		s.free++
		s.admit()
	}
}

func (s *Slots) admit() {
	for ; s.free > 0 && s.queue.len > 0; s.free-- {
		s.queue.admit(s.queue.first())
	}
}

// Waiting describes the requests that wait for a slot.
func (s *Slots) Waiting() (w Waiting) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.include(&s.queue)
	return w
}
