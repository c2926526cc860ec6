package typed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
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

// SubmitAll replicates many commands in order, and returns an outcome for each. It is like calling [Replica.Submit] for
// one command after another, but much faster. A command is applied at most once, however often SubmitAll retries, and
// only after all earlier ones. The call is not atomic, and the commands of other callers may be applied in between. Any
// number of commands may be passed. They use no idempotency keys, and don't count towards [Options.MaxKeys].
//
// SubmitAll continues after a command that was applied, even if its error is [ErrRejected] or [ErrResultLost]. It stops
// at any other error that Submit can return. The later commands then have the error [muster.ErrUnknownOutcome] if they
// may be applied, and [muster.ErrSkipped] if they were not applied and will not be.
//
// SubmitAll returns the error that stopped it, or else the first error in the outcomes.
func (r *Replica[S, C, R]) SubmitAll(ctx context.Context, commands []C) ([]muster.Outcome[R], error) {
	results := make([]muster.Outcome[R], len(commands))
	if len(commands) == 0 {
		return results, nil
	}
	done, err := r.submitBatches(ctx, commands, results)
	for i := done; i < len(results); i++ {
		results[i].Err = muster.ErrSkipped
	}
	for i := 0; i < done && err == nil; i++ {
		err = results[i].Err
	}
	return results, err
}

// These constants limit the batches of SubmitAll. A batch ends at maxBatch commands, or when its size reaches
// maxBatchBytes. Each command needs a slot, and all members keep the last result of each slot, in memory and in
// snapshots. So a batch's results should fit in maxResultBytes. Their size is estimated from the previous batch, and
// the first batch is small.
const (
	firstBatch     = 256
	maxBatch       = 4096
	maxBatchBytes  = 1 << 20
	maxResultBytes = 1 << 20
)

// nextBatchLen returns the maximum number of commands in the next batch, given the previous batch and its outcomes.
func (r *Replica[S, C, R]) nextBatchLen(batch []submission[R]) int {
	size := 0
	for i := range batch {
		size += len(r.machine.stored(batch[i].outcome))
	}
	return min(max(maxResultBytes/(size/len(batch)+1), 1), maxBatch)
}

// submitBatches submits the commands, one batch at a time. It returns how many results it has set, and the error that
// stopped it, if any.
func (r *Replica[S, C, R]) submitBatches(ctx context.Context, commands []C, results []muster.Outcome[R]) (done int, err error) {
	first, err := r.takeSlot(ctx)
	if err != nil {
		results[0].Err = err
		return 1, err
	}
	slots := []*slot{first}
	defer func() { r.releaseSlots(slots...) }()
	var batch []submission[R]
	for limit := firstBatch; done < len(commands); limit = r.nextBatchLen(batch) {
		limit = min(limit, len(commands)-done)
		slots = r.addSlots(slots, limit)
		batch = slices.Grow(batch[:0], limit)
		var prepareErr error
		for size := 0; size < maxBatchBytes && len(batch) < min(len(slots), limit); {
			e, command := envelope{kind: kindSession}, &commands[done+len(batch)]
			// prepare may raise the cluster's required version, which can't be undone. So a command that needs a higher
			// version begins a new batch, and is prepared only if the earlier commands were applied.
			if v := minVersion(command); len(batch) > 0 && v > 0 && v > r.Node().RequiredVersion() {
				break
			}
			if prepareErr = r.prepare(ctx, slots[len(batch)], &e, command); prepareErr != nil {
				break
			}
			batch, size = append(batch, submission[R]{envelope: e}), size+len(e.command)
		}
		n, err := r.submitBatch(ctx, first, batch, results[done:])
		if done += n; err != nil {
			return done, err
		}
		if prepareErr != nil {
			results[done].Err = r.explain(prepareErr)
			return done + 1, results[done].Err
		}
	}
	return done, nil
}

func (r *Replica[S, C, R]) submit(ctx context.Context, e envelope, command *C) (zero R, err error) {
	s, err := r.takeSlot(ctx)
	if err != nil {
		return zero, err
	}
	defer r.releaseSlots(s)
	if err := r.prepare(ctx, s, &e, command); err != nil {
		return zero, r.explain(err)
	}
	var result [1]muster.Outcome[R]
	_, _ = r.submitBatch(ctx, s, []submission[R]{{envelope: e}}, result[:]) // the result has the error too
	return result[0].Result, result[0].Err
}

// submission is a prepared command, with its outcome once it is applied.
type submission[R any] struct {
	envelope
	outcome outcome[R]
}

// submitBatch replicates prepared commands in order, and returns how many results it has set. After an error, the
// commands without a result were not applied and will not be, and the caller must not submit any later command.
func (r *Replica[S, C, R]) submitBatch(
	ctx context.Context, s *slot, batch []submission[R], results []muster.Outcome[R],
) (n int, err error) {
	if len(batch) == 0 {
		return 0, nil
	}
	// 1. Replicate the commands.
	m := r.machine
	applied, unknown, err := r.propose(ctx, s, batch)
	if n = applied; err != nil {
		for err = r.explain(err); n < applied+max(unknown, 1); n++ {
			results[n].Err = err
		}
	}

	// 2. Members with an older application version may reject a command until a log entry tells them its outcome, so
	// wait for that entry. If the wait fails, a rejection still stands, but a success becomes an unknown outcome.
	var unreported []uint64
	for i := range applied {
		c, x := &batch[i], &results[i]
		x.Result, x.Err = m.result(c.outcome)
		if c.awaitsReport || c.program > c.version && (errors.Is(x.Err, ErrUnknownCommand) || errors.Is(x.Err, ErrPanicked)) {
			unreported = append(unreported, c.outcome.seq)
		}
	}
	if reportErr := m.reports.await(ctx, r.Node(), unreported...); reportErr != nil {
		reportErr = r.explain(unknownOutcome(ctx, reportErr))
		for i := range applied {
			if !errors.Is(results[i].Err, ErrRejected) {
				results[i], err = muster.Outcome[R]{Err: reportErr}, reportErr
			}
		}
	}

	// 3. If this member's state differs, the majority may have computed different results.
	if differs := r.checkState(); differs != nil && applied > 0 {
		err = unknownOutcome(ctx, differs)
		for i := range applied {
			results[i] = muster.Outcome[R]{Err: err}
		}
	}
	return n, err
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
	text := withoutReasons(err)
	if ended := ctx.Err(); ended != nil {
		text = strings.TrimSuffix(text, ": "+ended.Error()) // withContext adds it again
	}
	return withContext(ctx, fmt.Errorf("%w: %s", muster.ErrUnknownOutcome, text))
}

// withoutReasons returns the text of err without the reasons of a muster.WaitError, which Replica.explain adds again.
func withoutReasons(err error) string {
	if waited, ok := errors.AsType[*muster.WaitError](err); ok {
		return strings.Replace(err.Error(), waited.Error(), waited.Err.Error(), 1)
	}
	return err.Error()
}

// propose proposes a batch repeatedly, until this member has applied all its commands, and stores their outcomes in
// batch. After an error, it returns how many commands were applied, and how many after those have an unknown outcome.
//
// A command with an idempotency key is alone in its batch. It counts as applied if any command with that key is.
func (r *Replica[S, C, R]) propose(ctx context.Context, s *slot, batch []submission[R]) (applied, unknown int, err error) {
	// Compute a lower bound on the commands' sequence numbers (Info.Seq), to send with retries. If a command with the
	// same idempotency key was applied before that point, the check below returns its outcome.
	next, keyed := r.machine.applied.Load()+1, batch[0].kind == kindKey
	if c := &batch[0]; keyed {
		if o, ok := r.machine.findKey(&c.envelope); ok && !r.machine.isDisputed(o.seq) {
			c.outcome = o
			return 1, 0, nil
		}
		if r.machine.needsCurrentKeys() {
			if err := r.admitKey(ctx, c.key); err != nil {
				return 0, 0, err
			}
			c.retryAfter = next // the key may have expired while this member caught up
		}
	}
	node, timeout, refusals := r.Node(), firstTimeout, 0
	var pause retryPause
	for {
		// Each attempt begins with the first command that isn't known to be applied. The node applies the commands of
		// an attempt in order and without gaps, and the state machine skips those that it has already applied.
		rest := batch[applied:]
		results, timedOut, err := r.attempt(ctx, s, rest, timeout)
		n, mayBeApplied, resultErr := takeOutcomes(ctx, node, rest, results)
		applied, unknown = applied+n, max(unknown-n, mayBeApplied)
		if applied == len(batch) {
			return applied, 0, nil
		}
		if errors.Is(resultErr, errForgotten) || errors.Is(resultErr, errOtherMachine) {
			return applied, unknown, resultErr
		}
		if resultErr != nil {
			timedOut, err = false, resultErr
		}
		// Mark all remaining commands as retries. The state machine refuses a retry that is too old for duplicate
		// detection, and must then refuse the later commands too.
		if unknown > 0 || keyed { // another call with the key may be applied meanwhile
			for i := applied; i < len(batch); i++ {
				batch[i].retryAfter = next
			}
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
		if unknown > 0 && !errors.Is(err, muster.ErrUnknownOutcome) {
			err = unknownOutcome(ctx, fmt.Errorf("the last retry failed: %w", err))
		}
		return applied, unknown, withContext(ctx, err)
	}
}

// attemptResult is what the node returns for one attempt to propose a command.
type attemptResult = muster.Outcome[statemachine.Result]

// attempt proposes the commands of a batch once. The results are valid until the next attempt with s.
func (r *Replica[S, C, R]) attempt(
	ctx context.Context, s *slot, batch []submission[R], timeout time.Duration,
) (results []attemptResult, timedOut bool, err error) {
	node := r.Node()
	now := unixNano(node.CommandTime(ctx))
	if c := &batch[0]; c.kind == kindKey {
		c.setKeyWindow(r.machine.opt.KeyWindow, r.machine.longestWindow())
	}
	for i := range batch {
		batch[i].time = now
	}
	limited := s.limit(ctx, timeout)
	if len(batch) == 1 { // Propose allocates less
		results = s.result[:]
		results[0].Result, err = node.Propose(limited, batch[0].encode())
		results[0].Err = err
	} else {
		commands := make([][]byte, len(batch))
		for i := range batch {
			commands[i] = batch[i].encode()
		}
		results, err = node.ProposeAll(limited, commands)
	}
	timedOut, err = s.checkTimeout(ctx, err)
	return results, timedOut, err
}

var errOtherMachine = fmt.Errorf("%w: the attached node has another state machine", muster.ErrUnknownOutcome)

// takeOutcomes stores the results of an attempt in batch. It returns how many commands have an outcome, and how many
// after those may have been applied. It returns an error if the node applied a command, but its outcome can't be
// determined from the result.
func takeOutcomes[R any](
	ctx context.Context, node *muster.Node, batch []submission[R], results []attemptResult,
) (n, unknown int, err error) {
	for ; n < len(batch) && results[n].Err == nil; n++ {
		result := results[n].Result
		if held, ok := result.(*heldEntry); ok {
			if result, err = held.wait(ctx, node); err != nil {
				break
			}
		}
		o, ok := result.(outcome[R])
		if !ok {
			err = errOtherMachine
			break
		}
		if errors.Is(o.err, errForgotten) {
			err = o.err
			break
		}
		batch[n].outcome = o
	}
	for _, x := range results[n:] {
		if x.Err == nil || errors.Is(x.Err, muster.ErrUnknownOutcome) {
			unknown++
		}
	}
	return n, unknown, err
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
