package fsys

import (
	"sync"
	"time"
)

// Room makes writers wait while the disk is full. Retry and RetryPastClose may be called
// on a nil Room, and then don't wait.
type Room struct {
	mu      sync.Mutex
	begun   bool
	waiting int           // number of waiting writers
	cause   error         // the error of the first waiting writer; nil: no writer waits
	changed chan struct{} // closed and replaced when cause changes
	end     chan struct{} // closed by Close
	ended   bool
}

// NewRoom returns an inactive Room: until [Room.Begin] is called, writes to a full disk fail instead of waiting.
func NewRoom() *Room {
	return &Room{changed: make(chan struct{}), end: make(chan struct{})}
}

// retryInterval is the time between two attempts to write to a full disk.
const retryInterval = 200 * time.Millisecond

// Begin makes writers wait for disk space from now on. A node calls it once it has
// started, so that a start on a full disk fails instead of hanging.
func (r *Room) Begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begun = true
}

// Active reports whether writers wait when the disk is full, which they do after Begin and before Close.
func (r *Room) Active() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.begun && !r.ended
}

// Close makes waiting writers try once more and then give up. Writers in RetryPastClose
// keep waiting. Close may be called more than once.
func (r *Room) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended {
		r.ended = true
		close(r.end)
	}
}

// Retry calls write, and repeats the call while the disk is full. write must be safe to
// repeat, and must not repeat a failed sync.
func (r *Room) Retry(write func() error) error { return r.retry(write, false) }

// RetryPastClose is like Retry, for a write that must not fail: it keeps waiting for disk space even after Close.
func (r *Room) RetryPastClose(write func() error) error { return r.retry(write, true) }

func (r *Room) retry(write func() error, pastClose bool) error {
	err := write()
	if r == nil || !IsFull(err) || !r.enter(err, pastClose) {
		return err
	}
	defer r.leave()
	end := r.end
	if pastClose {
		end = nil
	}
	tick := time.NewTicker(retryInterval)
	defer tick.Stop()
	for IsFull(err) {
		select {
		case <-end:
			return write()
		case <-tick.C:
			err = write()
		}
	}
	return err
}

// Full returns the disk-full error that writers are waiting on, or nil if no writer
// waits. The channel is closed when that changes.
func (r *Room) Full() (changed <-chan struct{}, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changed, r.cause
}

// Await blocks while any writer waits for disk space. If Close is called meanwhile, it
// returns the disk-full error.
func (r *Room) Await() error {
	for {
		changed, cause := r.Full()
		if cause == nil {
			return nil
		}
		select {
		case <-r.end:
			return cause
		case <-changed:
		}
	}
}

func (r *Room) enter(cause error, pastClose bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.begun || r.ended && !pastClose {
		return false
	}
	if r.waiting++; r.waiting == 1 {
		r.set(cause)
	}
	return true
}

func (r *Room) leave() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting--; r.waiting == 0 {
		r.set(nil)
	}
}

func (r *Room) set(cause error) {
	r.cause = cause
	close(r.changed)
	r.changed = make(chan struct{})
}
