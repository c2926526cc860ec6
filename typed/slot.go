package typed

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
)

// slot numbers commands sequentially, so that retries can be detected. A slot has one command in flight at a time; see
// session.
type slot struct {
	index  int
	number uint64 // of the last command

	// The context of the last attempt, and the caller's context from which it is derived.
	limited, parent context.Context
	timer           *time.Timer // calls cancel
	cancel          atomic.Value

	result [1]attemptResult // memory for the result of an attempt with one command
}

// takeSlot reserves a slot for one call, or returns the error with which the call must fail.
func (r *Replica[S, C, R]) takeSlot(ctx context.Context) (s *slot, err error) {
	if err := cmp.Or(ctx.Err(), r.checkState()); err != nil {
		return nil, err
	}
	err = retry(ctx, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.slots-len(r.free) == maxSlots {
			return muster.ErrOverloaded
		}
		s = r.nextSlot()
		return nil
	})
	return s, r.explain(err)
}

// addSlots reserves slots and appends them to slots, until it has n. It stops early if half of maxSlots are in use, to
// leave the rest to other calls. It never waits.
func (r *Replica[S, C, R]) addSlots(slots []*slot, n int) []*slot {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(slots) < n && r.slots-len(r.free) < maxSlots/2 {
		slots = append(slots, r.nextSlot())
	}
	return slots
}

// nextSlot returns the most recently freed slot, or a new one if none is free. That keeps the number of slots small.
// The caller must hold r.mu.
func (r *Replica[S, C, R]) nextSlot() (s *slot) {
	if n := len(r.free); n > 0 {
		s, r.free = r.free[n-1], r.free[:n-1]
		return s
	}
	r.slots++
	return &slot{index: r.slots - 1}
}

// releaseSlots frees slots in reverse order, so that slots[0] is reused first.
func (r *Replica[S, C, R]) releaseSlots(slots ...*slot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range slices.Backward(slots) {
		r.free = append(r.free, s)
	}
}

// checkTimeout reports whether err, the error of an attempt, was caused by the attempt's timeout rather than by the
// caller's ctx. It also returns the error to give to the caller.
func (s *slot) checkTimeout(ctx context.Context, err error) (timedOut bool, _ error) {
	if err == nil || s.limited.Err() == nil || ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return false, err
	}
	s.parent = nil // the next attempt must not reuse the ended context
	// Strip context.Canceled from the error: the cancellation came from this attempt's timeout, not from the caller.
	for _, known := range nodeErrors {
		if errors.Is(err, known) {
			return isTemporary(known), known
		}
	}
	return true, muster.ErrNotLeader
}

// limit returns the context for one attempt to propose a command. It is canceled with ctx or after the timeout. The
// timeout uses a timer instead of a deadline, because the node refuses a command that it doesn't expect to apply before
// the deadline.
//
// Deriving a context is costly at high rates, so the next call with the same ctx reuses the result. A timer that fires
// late may then cancel the wrong attempt, which is simply retried.
func (s *slot) limit(ctx context.Context, timeout time.Duration) context.Context {
	canCompare := reflect.TypeOf(ctx).Kind() == reflect.Pointer || ctx == context.Background()
	if s.timer != nil && s.timer.Reset(timeout) && canCompare && ctx == s.parent {
		return s.limited
	}
	limited, cancel := context.WithCancel(ctx)
	s.limited, s.parent = limited, ctx
	if previous := s.cancel.Swap(cancel); previous != nil {
		previous.(context.CancelFunc)()
	} else {
		s.timer = time.AfterFunc(timeout, func() { s.cancel.Load().(context.CancelFunc)() })
	}
	return limited
}
