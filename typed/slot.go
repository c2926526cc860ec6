package typed

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
)

// slot numbers commands sequentially, so that retries can be detected. Only one Submit call uses a slot at a time; see
// session.
type slot struct {
	index  int
	number uint64 // of the last command

	// The context of the last attempt, and the caller's context from which it is derived.
	limited, parent context.Context
	timer           *time.Timer // calls cancel
	cancel          atomic.Value
}

// takeSlot reserves a slot for one call of Submit. A slot numbers its commands, so that retries can be recognized.
// takeSlot prefers the most recently freed slot, so that few slots are in use.
func (r *Replica[S, C, R]) takeSlot(ctx context.Context) (s *slot, err error) {
	err = retry(ctx, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if n := len(r.free); n > 0 {
			s, r.free = r.free[n-1], r.free[:n-1]
		} else if r.slots < maxSlots {
			s = &slot{index: r.slots}
			r.slots++
		} else {
			return muster.ErrOverloaded
		}
		return nil
	})
	return s, err
}

func (r *Replica[S, C, R]) releaseSlot(s *slot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.free = append(r.free, s)
}

// attempt proposes a command once.
func (s *slot) attempt(ctx context.Context, node *muster.Node, cmd []byte, timeout time.Duration) (result any, timedOut bool, err error) {
	limited := s.limit(ctx, timeout)
	result, err = node.Propose(limited, cmd)
	if err == nil || limited.Err() == nil || ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return result, false, err
	}
	s.parent = nil // the next attempt must not reuse the ended context
	// Strip context.Canceled from the error: the cancellation came from this attempt's timeout, not from the caller.
	for _, known := range nodeErrors {
		if errors.Is(err, known) {
			return nil, isTemporary(known), known
		}
	}
	return nil, true, muster.ErrNotLeader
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
