package typed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
)

// Submit replicates a command, and returns the result of the apply function. It retries until ctx
// ends, through changes of the leader, lost messages and overload. However often it retries, the
// command is applied at most once. The result shares no memory with the state.
//
// With a context from [muster.Node.Lead], the command is applied in that term or never.
//
// Errors: with [ErrRejected] the apply function has returned an error, and with [ErrResultLost] the
// command was applied. With [muster.ErrUnknownOutcome] it may have been applied, or may be later:
// ctx ended or the node stopped too early. Use [Replica.SubmitOnce] to be able to try again then.
// With any other error the command was not applied and will not be. [muster.ErrRefused] means that
// the command needs an application version that a member lacks.
func (r *Replica[S, C, R]) Submit(ctx context.Context, command C) (R, error) {
	return r.submit(ctx, envelope{kind: kindSession}, &command)
}

// SubmitOnce is like [Replica.Submit], but applies at most one command for each idempotency key.
// Further calls with the key return the first result or rejection, on any member and after restarts,
// or [ErrKeyReused] if their command is different. So a client that got no response can repeat its
// request. An empty key means no key, as in Submit.
//
// The cluster remembers a key within the limits [Options.KeyWindow] and [Options.MaxKeys]. A call
// after that applies the command again. The retries within one call never do: if they take so long
// that the key may have been forgotten, the call returns [muster.ErrUnknownOutcome].
func (r *Replica[S, C, R]) SubmitOnce(ctx context.Context, key string, command C) (R, error) {
	if key == "" {
		return r.Submit(ctx, command)
	}
	sum, opt := sha256.Sum256([]byte(key)), &r.machine.opt
	e := envelope{kind: kindKey, key: keyHash(sum[:]), window: opt.KeyWindow, maxKeys: opt.MaxKeys}
	return r.submit(ctx, e, &command)
}

func (r *Replica[S, C, R]) submit(ctx context.Context, e envelope, command *C) (zero R, err error) {
	m := r.machine
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	if e.command, err = m.encodeCommand(command); err != nil {
		return zero, err
	}
	if e.kind == kindKey {
		if e.digest, err = m.digest(command, e.command); err != nil {
			return zero, fmt.Errorf("encode the command: %w", err)
		}
	}
	// retryAfter is derived from the local state. If that state lagged far behind, every retry would be refused.
	if !r.caughtUp.Load() {
		if err := r.catchUp(ctx); err != nil {
			return zero, err
		}
	}
	if e.version, err = r.require(ctx, minVersion(command)); err != nil {
		return zero, err
	}
	s, err := r.takeSlot(ctx)
	if err != nil {
		return zero, err
	}
	defer r.releaseSlot(s)
	s.number++
	e.program, e.session, e.slot, e.number = m.opt.AppVersion, m.session, s.index, s.number
	response, err := r.propose(ctx, s, &e)
	switch {
	case err != nil:
		return zero, err
	case errors.Is(response.err, errForgotten):
		return zero, fmt.Errorf("%w: %w", muster.ErrUnknownOutcome, response.err)
	case response.err != nil:
		return zero, response.err
	}
	return m.result(response.outcome)
}

// require makes the cluster require at least the application version needed, and returns the
// version that it requires.
func (r *Replica[S, C, R]) require(ctx context.Context, needed int) (int, error) {
	node, own := r.node.Load(), r.machine.opt.AppVersion
	required := node.RequiredVersion()
	switch { // a command that needs a later version than this program's might stop all members
	case needed > own:
		return 0, fmt.Errorf("%w: %w", muster.ErrRefused, r.machine.tooOld("the command", needed))
	case required > own:
		return 0, fmt.Errorf("%w: Options.AppVersion is %d, but the cluster requires version %d", muster.ErrConfig, own, required)
	case needed <= required:
		return required, nil
	}
	for retries := 0; ; retries++ {
		err := node.RequireVersion(ctx, needed)
		if err == nil {
			return needed, nil
		}
		if isTemporary(err) && pause(ctx, retries) {
			continue
		}
		if errors.Is(err, muster.ErrUnknownOutcome) {
			err = errors.New(err.Error()) // drop ErrUnknownOutcome: the command itself was not proposed
		}
		return 0, withContext(ctx, fmt.Errorf("the command needs application version %d: %w", needed, err))
	}
}

// propose proposes e repeatedly, until this member has applied e or another command with the same key.
func (r *Replica[S, C, R]) propose(ctx context.Context, s *slot, e *envelope) (response[R], error) {
	// next is the lowest sequence number that the command can get: it has not been proposed yet, and the
	// check below returns if its key is known.
	next := r.machine.applied.Load() + 1
	if e.kind == kindKey {
		if response, ok := r.machine.findKey(e); ok {
			return response, nil
		}
	}
	node, timeout, refusals, unknown := r.node.Load(), firstTimeout, 0, false
	for retries := 0; ; retries++ {
		e.time = time.Now().UnixNano()
		result, timedOut, err := s.attempt(ctx, node, e.encode(), timeout)
		if err == nil {
			if response, ok := result.(response[R]); ok {
				return response, nil
			}
			return response[R]{}, fmt.Errorf("%w: the attached node has another state machine", muster.ErrUnknownOutcome)
		}
		unknown = unknown || errors.Is(err, muster.ErrUnknownOutcome)
		if unknown || e.kind == kindKey { // another call with the key may be applied meanwhile
			e.retryAfter = next
		}
		if timedOut && errors.Is(err, muster.ErrUnknownOutcome) {
			timeout = min(2*timeout, maxTimeout)
		}
		// A node that can reach a leader returns ErrNotLeader again and again only for a context
		// from Node.Lead whose term is over. That context may be detached, and never end.
		if !timedOut && errors.Is(err, muster.ErrNotLeader) && reachesLeader(ctx, node) {
			refusals++
		} else {
			refusals = 0
		}
		if (timedOut || isTemporary(err)) && refusals < maxRefusals && pause(ctx, retries) {
			continue
		}
		if unknown && !errors.Is(err, muster.ErrUnknownOutcome) {
			// err is not wrapped, because it would say that the command was not applied.
			err = fmt.Errorf("%w; the last retry failed: %s", muster.ErrUnknownOutcome, err.Error())
		}
		return response[R]{}, withContext(ctx, err)
	}
}

const (
	// An attempt has a timeout, because a node gets no result if its message to the leader is lost,
	// or if it receives a snapshot that contains the command. The timeout doubles after each
	// unknown outcome, so that retries add little load to a slow cluster.
	firstTimeout = 2 * time.Second
	maxTimeout   = 30 * time.Second

	maxRefusals = 3
)

func reachesLeader(ctx context.Context, node *muster.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, firstTimeout)
	defer cancel()
	_, err := node.ReadIndex(ctx)
	return err == nil
}

// isTemporary reports whether a request may succeed if it is repeated.
func isTemporary(err error) bool {
	return errors.Is(err, muster.ErrUnknownOutcome) || errors.Is(err, muster.ErrNotLeader) || errors.Is(err, muster.ErrNotMember) ||
		errors.Is(err, muster.ErrOverloaded) || errors.Is(err, muster.ErrDiskFull)
}

// pause waits before a retry, longer after more retries. It returns false if ctx ends first.
func pause(ctx context.Context, retries int) bool {
	d := 4 * time.Millisecond << min(retries, 6)
	select {
	case <-time.After(d/2 + rand.N(d/2)):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// withContext returns an error that matches err, and the error of ctx if ctx has ended.
func withContext(ctx context.Context, err error) error {
	if ctx.Err() == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", err, ctx.Err())
}

// slot numbers the commands of one submission at a time; see session.
type slot struct {
	index  int
	number uint64 // of the last command

	timer  *time.Timer // calls cancel
	cancel atomic.Value
}

// takeSlot returns the free slot that was used last, so that few slots are in use.
func (r *Replica[S, C, R]) takeSlot(ctx context.Context) (*slot, error) {
	for retries := 0; ; retries++ {
		var s *slot
		r.mu.Lock()
		if n := len(r.free); n > 0 {
			s, r.free = r.free[n-1], r.free[:n-1]
		} else if r.slots < maxSlots {
			s = &slot{index: r.slots}
			r.slots++
		}
		r.mu.Unlock()
		if s != nil {
			return s, nil
		}
		if !pause(ctx, retries) {
			return nil, withContext(ctx, muster.ErrOverloaded)
		}
	}
}

func (r *Replica[S, C, R]) releaseSlot(s *slot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.free = append(r.free, s)
}

// attempt proposes a command once. The timeout is not a deadline of the context, because the node
// refuses commands that it can't apply before the caller's deadline.
func (s *slot) attempt(ctx context.Context, node *muster.Node, cmd []byte, timeout time.Duration) (result any, timedOut bool, err error) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	s.cancel.Store(cancel)
	if s.timer == nil {
		// If the timer fires late, it ends the next attempt, which is then retried.
		s.timer = time.AfterFunc(timeout, func() { s.cancel.Load().(context.CancelFunc)() })
	} else {
		s.timer.Reset(timeout)
	}
	defer s.timer.Stop()
	result, err = node.Propose(limited, cmd)
	if err == nil || limited.Err() == nil || ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return result, false, err
	}
	// The timeout has ended the attempt, so the error must not match context.Canceled.
	for _, known := range nodeErrors {
		if errors.Is(err, known) {
			return nil, isTemporary(known), known
		}
	}
	return nil, true, muster.ErrNotLeader
}
