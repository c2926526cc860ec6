package budget

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/socket"
)

// Slots is a semaphore with fair queuing: waiting clients take turns, and no request is refused. Its methods are safe
// for concurrent use.
type Slots struct {
	processors bool // see NewProcessors

	mu      sync.Mutex
	free    int64 // negative while more slots are in use than there are
	queue   fair.Queue[slotWaiter]
	polling bool // admitWhileIdle is running
}

type slotWaiter struct {
	slots    int64
	admitted chan struct{}
}

// NewSlots returns n free slots.
func NewSlots(n int) *Slots { return &Slots{free: int64(n)} }

// NewProcessors returns a semaphore with one slot for each processor. A request that holds a slot may block, for
// example on the disk, and leave its processor idle. To use that time, the semaphore admits additional requests
// whenever a processor is idle.
func NewProcessors() *Slots { return &Slots{free: int64(runtime.GOMAXPROCS(0)), processors: true} }

// Run calls work when a slot is free. If ctx ends first, Run returns the error of ctx.
func (s *Slots) Run(ctx context.Context, c Client, work func()) error {
	if err := s.Acquire(ctx, c.Flow("", nil), 1); err != nil {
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
	if s.free <= 0 {
		return false
	}
	s.free--
	return true
}

// Full reports whether all slots are taken.
func (s *Slots) Full() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.free <= 0
}

// Acquire waits for a slot. cost is how long the request is expected to keep it. If ctx ends first, Acquire returns
// the error of ctx.
func (s *Slots) Acquire(ctx context.Context, f fair.Flow, cost time.Duration) error {
	return s.wait(ctx, newSlotWaiter(f, int64(cost), 1), s.queue.Add, 0)
}

// Yield gives up the caller's slot, and waits for one again. The caller is queued ahead of the other requests with the
// same fair-queuing key f, so that a client's started requests finish before its new ones begin. If ctx ends first,
// Yield returns the error of ctx, and the caller has no slot.
func (s *Slots) Yield(ctx context.Context, f fair.Flow, cost time.Duration) error {
	return s.wait(ctx, newSlotWaiter(f, int64(cost), 1), s.queue.AddFront, 1)
}

// Resume is like [Slots.Yield], for an unfinished request that has already released its slot.
func (s *Slots) Resume(ctx context.Context, f fair.Flow, cost time.Duration) error {
	return s.wait(ctx, newSlotWaiter(f, int64(cost), 1), s.queue.AddFront, 0)
}

func newSlotWaiter(f fair.Flow, cost, slots int64) *fair.Waiter[slotWaiter] {
	return &fair.Waiter[slotWaiter]{Flow: f, Cost: cost, Since: time.Now(), Value: slotWaiter{slots, make(chan struct{})}}
}

// wait queues w by calling add(w), and releases the caller's slots. It then blocks until w is admitted or ctx ends.
func (s *Slots) wait(ctx context.Context, w *fair.Waiter[slotWaiter], add func(*fair.Waiter[slotWaiter]), held int64) error {
	s.mu.Lock()
	add(w)
	s.free += held
	s.admit()
	if s.processors && !s.polling && s.queue.Len() > 0 {
		s.polling = true
		go s.admitWhileIdle()
	}
	s.mu.Unlock()
	select {
	case <-w.Value.admitted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.queue.Remove(w) {
		return nil
	}
	s.admit() // the next waiter may need fewer slots
	return ctx.Err()
}

// Release frees the caller's slot.
func (s *Slots) Release() { s.add(1) }

// add releases n slots. A negative n takes slots without waiting.
func (s *Slots) add(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free += n
	s.admit()
}

func (s *Slots) admit() {
	for s.queue.Len() > 0 && s.queue.First().Value.slots <= s.free {
		s.admitFirst()
	}
}

func (s *Slots) admitFirst() {
	w := s.queue.Serve().Value
	s.free -= w.slots
	close(w.admitted)
}

// admitWhileIdle admits another request whenever a processor is idle, until the queue is empty.
func (s *Slots) admitWhileIdle() {
	for polling := true; polling; {
		socket.Yield()
		s.mu.Lock()
		if polling = s.queue.Len() > 0; polling {
			s.admitFirst()
		}
		s.polling = polling
		s.mu.Unlock()
	}
}

// Waiting describes the requests that wait for a slot.
func (s *Slots) Waiting() fair.Waiting {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.Waiting()
}
