package typed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
)

// Submit replicates a command, and returns the result of the apply function. It retries until ctx
// ends, through changes of the leader, lost messages, overload and full disks. However often
// it retries, the command is applied at most once. The result shares no memory with the state.
//
// With a context from [muster.Node.Lead], the command is applied in that term or never.
//
// Errors: with [ErrRejected] the apply function has returned an error, and with [ErrResultLost] the
// command was applied. With [muster.ErrUnknownOutcome] it may have been applied, or may be later:
// ctx ended or the node stopped too early. Use [Replica.SubmitOnce] to be able to try again then.
// With any other error the command was not applied and will not be. [muster.ErrRefused] means that
// the command needs an application version that a member lacks. If ctx ends while there is no cluster,
// leader or quorum, the error contains a [*muster.WaitError] that says why. A member whose state differs from the
// majority's returns no result, but [muster.ErrStateDiffers], which may also be an unknown outcome.
func (r *Replica[S, C, R]) Submit(ctx context.Context, command C) (R, error) {
	return r.submit(ctx, envelope{kind: kindSession}, &command)
}

// SubmitOnce is like [Replica.Submit], but applies at most one command per idempotency key, so a client can safely
// repeat a request. Later calls with the same key return the first result or rejection, on any member and across
// restarts. If their command differs, they return [ErrKeyReused]. With an empty key, SubmitOnce is the same as Submit.
//
// The cluster remembers a key for at least [Options.KeyWindow]. Once the key has expired, a new call applies the
// command again. A single call never applies it twice: if the key may have expired during its retries, it returns
// [muster.ErrUnknownOutcome].
//
// While the cluster remembers [Options.MaxKeys] keys, a call with a new key returns [ErrTooManyKeys]. A call with a
// known key is never refused, but returns [ErrResultLost] if the first result was dropped.
func (r *Replica[S, C, R]) SubmitOnce(ctx context.Context, key string, command C) (R, error) {
	if key == "" {
		return r.Submit(ctx, command)
	}
	sum := sha256.Sum256([]byte(key))
	return r.submit(ctx, envelope{kind: kindKey, key: keyHash(sum[:])}, &command)
}

func (r *Replica[S, C, R]) submit(ctx context.Context, e envelope, command *C) (zero R, err error) {
	m := r.machine
	if err := cmp.Or(ctx.Err(), r.checkState()); err != nil {
		return zero, err
	}
	s, err := r.takeSlot(ctx)
	if err != nil {
		return zero, r.explain(err)
	}
	defer r.releaseSlot(s)
	if err := r.prepare(ctx, s, &e, command); err != nil {
		return zero, r.explain(err)
	}
	o, err := r.propose(ctx, s, &e)
	if err != nil {
		return zero, r.explain(err)
	}
	result, err := m.result(o)
	if e.awaitsReport || e.program > e.version && (errors.Is(err, ErrUnknownCommand) || errors.Is(err, ErrPanicked)) {
		// Members with an older application version may reject the command until a log entry tells them its outcome, so
		// wait for that entry. If the wait fails, a rejection still stands, but a success becomes an unknown outcome.
		if reportErr := m.reports.await(ctx, r.Node(), o.seq); reportErr != nil && !errors.Is(err, ErrRejected) {
			return zero, r.explain(unknownOutcome(ctx, reportErr))
		}
	}
	if differs := r.checkState(); differs != nil {
		return zero, unknownOutcome(ctx, differs) // the majority may have another result
	}
	return result, err
}

// prepare fills in e, the log entry that wraps a command, except for the fields that change with each attempt.
func (r *Replica[S, C, R]) prepare(ctx context.Context, s *slot, e *envelope, command *C) (err error) {
	m := r.machine
	// The command is encoded first, so that an invalid one is refused even without a quorum.
	if err := m.encodeCommand(e, command); err != nil {
		return err
	}
	if e.kind == kindKey {
		e.digest = m.digest(command, e.command)
	}
	// Catch up with the leader before the first command, or a lagging member's retries would all be refused. Each retry
	// carries the member's applied command count as of the first attempt, and is refused if that count is too old for
	// duplicate detection.
	if !r.caughtUp.Load() {
		if err := r.catchUp(ctx); err != nil {
			return err
		}
	}
	if e.version, err = r.require(ctx, minVersion(command)); err != nil {
		return err
	}
	s.number++
	e.program, e.session, e.slot, e.number = m.opt.AppVersion, m.session, s.index, s.number
	e.awaitsReport = e.program > e.version && r.versions.mayHaveOlder(r.Node(), e.program)
	return nil
}

// require raises the cluster's required application version to at least the given one, and returns the result.
func (r *Replica[S, C, R]) require(ctx context.Context, needed int) (int, error) {
	node, own := r.Node(), r.machine.opt.AppVersion
	required := node.RequiredVersion()
	switch { // a command that needs a later version than this program's might stop all members
	case needed > own:
		return 0, fmt.Errorf("%w: %w", muster.ErrRefused, r.machine.tooOld("the command", needed))
	case required > own:
		return 0, fmt.Errorf("%w: Options.AppVersion is %d, but the cluster requires version %d", muster.ErrConfig, own, required)
	case needed <= required:
		return required, nil
	}
	if err := retry(ctx, func() error { return node.RequireVersion(ctx, needed) }); err != nil {
		return 0, notProposed(ctx, fmt.Errorf("the command needs application version %d: %w", needed, err))
	}
	return needed, nil
}

// notProposed returns the error for a command that was never proposed, because an earlier step failed with err. The
// result doesn't match muster.ErrUnknownOutcome.
func notProposed(ctx context.Context, err error) error {
	if errors.Is(err, muster.ErrUnknownOutcome) {
		return withContext(ctx, errors.New(withoutReasons(err))) // only the outcome of the preparation is unknown
	}
	return err
}

// unknownOutcome returns the error for a command that may have been applied before err occurred. It doesn't wrap err,
// because callers that match err would conclude that the command was not applied. The exception is
// muster.ErrStateDiffers, which is documented to accompany an unknown outcome.
func unknownOutcome(ctx context.Context, err error) error {
	if errors.Is(err, muster.ErrStateDiffers) {
		return withContext(ctx, fmt.Errorf("%w: %w", muster.ErrUnknownOutcome, muster.ErrStateDiffers))
	}
	return withContext(ctx, fmt.Errorf("%w: %s", muster.ErrUnknownOutcome, withoutReasons(err)))
}

// withoutReasons returns the text of err without the reasons of a muster.WaitError, which Replica.explain adds again.
func withoutReasons(err error) string {
	if waited, ok := errors.AsType[*muster.WaitError](err); ok {
		return strings.Replace(err.Error(), waited.Error(), waited.Err.Error(), 1)
	}
	return err.Error()
}

// propose proposes e repeatedly, until this member has applied e or another command with the same idempotency key.
func (r *Replica[S, C, R]) propose(ctx context.Context, s *slot, e *envelope) (outcome[R], error) {
	// Compute a lower bound on the command's sequence number (Info.Seq), to send with retries. If a command with the
	// same idempotency key was applied before that point, the check below returns its outcome.
	next := r.machine.applied.Load() + 1
	if e.kind == kindKey {
		if o, ok := r.machine.findKey(e); ok && !r.machine.isDisputed(o.seq) {
			return o, nil
		}
		if r.machine.needsCurrentKeys() {
			if err := r.admitKey(ctx, e.key); err != nil {
				return outcome[R]{}, err
			}
			e.retryAfter = next // the key may have expired while this member caught up
		}
	}
	node, timeout, refusals, unknown := r.Node(), firstTimeout, 0, false
	var pause retryPause
	for {
		e.time = unixNano(node.CommandTime(ctx))
		if e.kind == kindKey {
			e.setKeyWindow(r.machine.opt.KeyWindow, r.machine.longestWindow())
		}
		result, timedOut, err := s.attempt(ctx, node, e.encode(), timeout)
		if held, ok := result.(*heldEntry); ok {
			result, err = held.wait(ctx, node)
		}
		if err == nil {
			if o, ok := result.(outcome[R]); ok {
				return o, nil
			}
			return outcome[R]{}, fmt.Errorf("%w: the attached node has another state machine", muster.ErrUnknownOutcome)
		}
		unknown = unknown || errors.Is(err, muster.ErrUnknownOutcome)
		if unknown || e.kind == kindKey { // another call with the key may be applied meanwhile
			e.retryAfter = next
		}
		if timedOut && errors.Is(err, muster.ErrUnknownOutcome) {
			timeout = wait.Backoff(timeout, firstTimeout, maxTimeout)
		}
		// Give up if ErrNotLeader keeps occurring while a leader is reachable. That means ctx comes from Node.Lead and
		// its term is over. Such a ctx may never end, because the caller may have used context.WithoutCancel.
		if !timedOut && errors.Is(err, muster.ErrNotLeader) && reachesLeader(ctx, node) {
			refusals++
		} else {
			refusals = 0
		}
		if (timedOut || isTemporary(err)) && refusals < maxRefusals && pause.sleep(ctx) {
			continue
		}
		if unknown && !errors.Is(err, muster.ErrUnknownOutcome) {
			err = unknownOutcome(ctx, fmt.Errorf("the last retry failed: %w", err))
		}
		return outcome[R]{}, withContext(ctx, err)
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
	if errors.Is(err, muster.ErrInCallback) {
		return false
	}
	return errors.Is(err, muster.ErrUnknownOutcome) || errors.Is(err, muster.ErrNotLeader) || errors.Is(err, muster.ErrNotMember) ||
		errors.Is(err, muster.ErrOverloaded) || errors.Is(err, muster.ErrDiskFull) || errors.Is(err, muster.ErrTooFewCopies)
}

// retry calls request until it succeeds, fails for good, or ctx ends.
func retry(ctx context.Context, request func() error) error {
	var pause retryPause
	err := request()
	for err != nil && isTemporary(err) && pause.sleep(ctx) {
		err = request()
	}
	return withContext(ctx, err)
}

const minPause, maxPause = 4 * time.Millisecond, 256 * time.Millisecond

// retryPause is the pause between the attempts of one request.
type retryPause struct{ last time.Duration }

// sleep waits before a retry, longer after more retries. It returns false if ctx has ended.
func (p *retryPause) sleep(ctx context.Context) bool {
	p.last = wait.Backoff(p.last, minPause, maxPause)
	_ = wait.Sleep(ctx, p.last/2+rand.N(p.last/2))
	return ctx.Err() == nil
}

// withContext wraps err together with ctx.Err() if ctx has ended. It returns nil if err is nil.
func withContext(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", err, ctx.Err())
}
