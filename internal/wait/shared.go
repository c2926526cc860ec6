package wait

import (
	"sync"
	"time"
)

// Shared calls a function that may block for long, such as one that reads a stalled disk. Concurrent
// callers share one call, so at most one goroutine is blocked. The zero value is ready to use.
type Shared[T any] struct {
	mu      sync.Mutex
	running *sharedCall[T]
}

type sharedCall[T any] struct {
	done   chan struct{}
	result T // set before done is closed
}

// Do calls f and returns its result. If an earlier call is still running, Do waits for that result instead. It returns
// false on timeout.
func (s *Shared[T]) Do(timeout time.Duration, f func() T) (result T, ok bool) {
	s.mu.Lock()
	c := s.running
	if c == nil {
		c = &sharedCall[T]{done: make(chan struct{})}
		s.running = c
		go func() {
			c.result = f()
			s.mu.Lock()
			s.running = nil
			s.mu.Unlock()
			close(c.done)
		}()
	}
	s.mu.Unlock()
	select {
	case <-c.done:
		return c.result, true
	case <-time.After(timeout):
		return result, false
	}
}
