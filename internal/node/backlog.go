package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/outcome"
	"github.com/musterhq/muster/internal/wait"
)

// A command that is in the log must be applied, even if its caller has given up. If commands
// arrived faster than the state machine applies them, the log would soon hold only such commands.
// So a command is proposed only while the backlog, the time that the state machine needs for
// the commands before it, is short. Otherwise its caller waits in a queue, which it can leave
// without consequences, or is refused if its turn would come too late.
//
// The commands of a server's clients, whose contexts have a [fair.Request], must also fit a [fair.Window]. It is much
// shorter, so that a flood waits in the queue, where flows take turns. Other commands are first in the queue.
const (
	// maxBacklog is the longest backlog behind which a command is proposed. The backlog must
	// also be at most two thirds of the time until the caller's deadline.
	maxBacklog = time.Second
	// shortBacklog is a backlog that is acceptable for every deadline.
	shortBacklog = 10 * time.Millisecond
	// overloadTime is how long the node counts as overloaded after a refusal. Meanwhile Why reports
	// it, and a new caller may be refused at once. Otherwise a caller first waits for a part of its
	// time, because a burst soon leads to larger batches and a better estimate.
	overloadTime = 5 * time.Second
)

// backlog estimates how long the state machine needs for the commands that it has not applied.
type backlog struct {
	applyRate
	live      *live.State
	callbacks *callbacks
	maxBytes  int64 // the memory that waiting requests of clients may hold

	queued      atomic.Int64  // commands that were passed to the applier, and are not applied
	queuedIndex atomic.Uint64 // index of the last entry that was passed to the applier
	uncommitted atomic.Int64  // commands of this member that are admitted, but not queued yet
	waiting     atomic.Int64  // callers.Len()
	refusedAt   atomic.Pointer[time.Time]

	mu      sync.Mutex
	callers fair.Queue[*caller]
	window  fair.Window
}

// overloaded reports whether a proposal was recently refused because the state machine is too far behind.
func (b *backlog) overloaded() bool {
	at := b.refusedAt.Load()
	return at != nil && time.Since(*at) < overloadTime
}

// caller is a call of Propose that waits until the state machine has fewer commands left to apply.
type caller struct {
	fair.Waiter[*caller] // its cost is 0 unless the command must fit the window

	request  *fair.Request // nil unless a client has sent the command
	size     int           // of the command
	deadline time.Time     // zero: none
	verdict  chan error    // receives nil when the caller is admitted
	share    fair.Share    // set before the verdict
}

// patience returns the longest wait that a caller with this deadline accepts before its command
// is applied. It leaves a third of the time for the command itself, and for errors of the estimate.
func patience(deadline time.Time) time.Duration {
	if deadline.IsZero() {
		return math.MaxInt64
	}
	return time.Until(deadline) / 3 * 2
}

// unapplied returns the number of committed commands that are not applied. Raft passes only a
// limited size of entries to the applier; each further entry counts as one command.
func (b *backlog) unapplied() int64 {
	passed := max(b.queuedIndex.Load(), b.live.Applied.Load())
	return b.queued.Load() + int64(max(b.live.Committed.Load(), passed)-passed)
}

// hasRoomFor reports whether so few commands wait to be applied that a new command with this deadline may be proposed
// now. It assumes that each other member has as many uncommitted commands as this one.
func (b *backlog) hasRoomFor(deadline time.Time) bool {
	members := int64(max(1, len(b.live.View().Membership.Members)))
	unapplied, uncommitted := b.unapplied(), b.uncommitted.Load()
	delay := b.timeFor(unapplied + members*uncommitted)
	return unapplied+uncommitted < b.limit.Load() && (delay <= shortBacklog || delay <= min(maxBacklog, patience(deadline)))
}

// admit waits until a command of the given size may be proposed, and counts it as uncommitted. If r is not nil, the
// caller must release the returned share of the window.
func (b *backlog) admit(ctx context.Context, r *fair.Request, size int) (fair.Share, error) {
	deadline, _ := ctx.Deadline()
	cost := r.CommandCost(size)
	// A new caller must not overtake the queue, or the waiting callers could starve.
	if b.waiting.Load() == 0 && b.hasRoomFor(deadline) {
		if share, ok := b.tryWindow(cost); ok {
			b.uncommitted.Add(1)
			return share, nil
		}
	}
	c := &caller{request: r, size: size, deadline: deadline, verdict: make(chan error, 1)}
	c.Cost, c.Since, c.Value = int64(cost), time.Now(), c
	if r != nil {
		c.Flow, c.Bytes = r.Flow(), r.Bytes+int64(size)
		defer func() { r.Waited += time.Since(c.Since) }()
	}
	b.enqueue(c)
	err := b.await(ctx, c)
	return c.share, err
}

// tryWindow takes a share of the window if there is room. A command without a cost needs none.
func (b *backlog) tryWindow(cost time.Duration) (share fair.Share, ok bool) {
	if cost == 0 {
		return share, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.window.HasRoom() {
		return share, false
	}
	return b.window.Take(cost, time.Time{}), true
}

// release returns a share of the window.
func (b *backlog) release(share fair.Share, applied bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if pause, held := b.window.Release(share, applied); pause > 0 {
		time.AfterFunc(pause, func() { b.release(held, false) })
	}
	if share.Timed {
		b.window.NoteWaiting(time.Duration(b.callers.Cost()), time.Now())
	}
	b.admitWaitingLocked()
}

// await returns nil when c is admitted, or an error when c has left the queue for another reason.
func (b *backlog) await(ctx context.Context, c *caller) error {
	deadline := c.deadline
	stuck := b.callbacks.alarm.Load().rung
	for {
		// The checks become more frequent as the deadline nears, because the estimate can rise at the end of any
		// batch. A late caller that is not refused holds up the callers behind it, while the state machine idles.
		var recheck <-chan time.Time
		if !deadline.IsZero() {
			recheck = time.After(min(max(patience(deadline)/3, time.Millisecond), 2*maxBacklog))
		}
		var check func(*caller) error
		ctxDone, recheckCtx := wait.Done(ctx)
		select {
		case err := <-c.verdict:
			return err
		case <-stuck:
			stuck = nil
			if !b.callbacks.inApplier() {
				continue
			}
			check = func(*caller) error { return outcome.ErrInApplier }
		case <-recheck:
			check = b.refuseIfLate
		case <-recheckCtx:
			continue
		case <-ctxDone:
			check = func(*caller) error { return b.notProposed(ctx) }
		case <-b.live.Context().Done():
			check = func(*caller) error { return b.live.StoppedErr() }
		}
		// If c was admitted meanwhile, it is counted as uncommitted and must go on, so that proposeOnce ends that
		// count.
		if err := b.removeIf(c, check); err != nil {
			return err
		}
	}
}

// notProposed returns the error for a command whose context ended before the command was proposed.
func (b *backlog) notProposed(ctx context.Context) error {
	err := fmt.Errorf("%w: %w", errGivenUp, ctx.Err())
	switch missing := noLeaderErr(b.live.View()); {
	case missing != nil:
		return fmt.Errorf("%w: %w", missing, err)
	case errors.Is(ctx.Err(), context.DeadlineExceeded) && b.timeFor(b.unapplied()) > shortBacklog:
		return fmt.Errorf("%w: %w", outcome.ErrOverloaded, err)
	}
	return err
}

// enqueue adds c to the queue, unless c can be admitted or refused at once.
func (b *backlog) enqueue(c *caller) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.Cost > 0 && !b.window.HasRoom() && b.admitToSpare(c) {
		return
	}
	b.callers.Add(&c.Waiter)
	b.waiting.Add(1)
	b.window.NoteWaiting(time.Duration(b.callers.Cost()), c.Since)
	// Check again now that c is counted. admitWaiting skips an empty queue, so room may have appeared unnoticed.
	b.admitWaitingLocked()
	if c.Waits() && b.overloaded() {
		if err := b.refuseIfLate(c); err != nil {
			b.refuse(c, err)
		}
	}
	for b.callers.Bytes() > b.maxBytes {
		b.refuse(b.callers.Excess().Value, errQueueFull)
	}
}

var errQueueFull = fmt.Errorf("%w: %w", outcome.ErrOverloaded, fair.ErrFull)

// admitToSpare admits c in spite of a full window if its flow uses little, and reports whether it did.
func (b *backlog) admitToSpare(c *caller) bool {
	level, ok := b.callers.NewAt(c.Flow)
	if !ok || !b.hasRoomFor(c.deadline) {
		return false
	}
	if c.share, ok = b.window.TakeSpare(level, time.Duration(c.Cost)); ok {
		b.uncommitted.Add(1)
		c.verdict <- nil
	}
	return ok
}

// refuse removes c from the queue, and ends its wait with err.
func (b *backlog) refuse(c *caller, err error) {
	b.remove(c)
	c.verdict <- err
}

// removeIf removes c from the queue of waiting proposals if check returns an error, and returns that error. It returns
// nil if c already has its verdict.
func (b *backlog) removeIf(c *caller, check func(*caller) error) (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.Waits() {
		if err = check(c); err != nil {
			b.remove(c)
		}
	}
	return err
}

func (b *backlog) remove(c *caller) {
	b.callers.Remove(&c.Waiter)
	b.waiting.Add(-1)
}

// refuseIfLate returns ErrOverloaded if the state machine would get to the command of c too late.
// The caller must hold backlog.mu.
func (b *backlog) refuseIfLate(c *caller) error {
	// The window doesn't predict a wait, so a client's request is refused when a quarter of its time is left.
	if waited := time.Since(c.Since); c.Cost > 0 && waited/4 > patience(c.deadline) && b.window.AppliedSince(c.Since.Add(waited/2)) {
		return fmt.Errorf("%w: the command has waited %v for its turn", outcome.ErrOverloaded, waited.Round(time.Millisecond))
	}
	unapplied := b.unapplied()
	if unapplied == 0 {
		return nil // c waits for something else, such as a quorum
	}
	commands := unapplied + b.uncommitted.Load() + int64(b.callers.Ahead(&c.Waiter))
	if delay := b.timeFor(commands); delay > max(shortBacklog, patience(c.deadline)) {
		b.refusedAt.Store(new(time.Now()))
		return fmt.Errorf("%w: the state machine needs about %v for the %d commands before this one",
			outcome.ErrOverloaded, delay.Round(time.Millisecond), commands)
	}
	return nil
}

// admitWaiting lets as many waiting calls of Propose proceed as the state machine can keep up with. It is called when
// the number of unapplied commands has fallen.
func (b *backlog) admitWaiting() {
	if b.waiting.Load() > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.admitWaitingLocked()
	}
}

func (b *backlog) admitWaitingLocked() {
	for b.callers.Len() > 0 {
		c := b.callers.First().Value
		if c.Cost > 0 && !b.window.HasRoom() || !b.hasRoomFor(c.deadline) {
			return
		}
		b.admitFirst()
	}
}

// admitFirst lets the first waiting call of Propose go on to propose its command.
func (b *backlog) admitFirst() {
	c := b.callers.Serve().Value
	if c.Cost > 0 {
		c.share = b.window.Take(c.request.CommandCost(c.size), c.Since)
	}
	b.uncommitted.Add(1)
	b.waiting.Add(-1)
	c.verdict <- nil
}

// flooded reports whether commands wait because the window is small during an overload.
func (b *backlog) flooded() bool {
	if b.waiting.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.window.Overloaded() && b.callers.Cost() > 0
}

// waitingCallers describes the queue.
func (b *backlog) waitingCallers() fair.Waiting {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.callers.Waiting()
	w.Stalled = !b.window.AppliedSince(time.Now().Add(-min(w.Longest, maxBacklog)))
	return w
}

// admitAtTick is like admitWaiting, but admits at least one caller if the state machine is idle.
// The uncommitted commands may have been lost on their way to the leader, and only a later
// command reveals that.
func (b *backlog) admitAtTick(tick time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.callers.Len() > 0 && b.unapplied() == 0 && !b.window.AppliedSince(time.Now().Add(-2*tick)) {
		b.admitFirst()
	}
	b.admitWaitingLocked()
}

// countCommitted counts the commands in newly committed entries as waiting to be applied. Those that this node has
// proposed no longer count as uncommitted. It is called on the event loop, before the applier gets the entries.
func (b *backlog) countCommitted(entries []*raftpb.Entry, w *waiters) {
	var all, own int64
	size := 0
	w.mu.Lock()
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal || !wire.HasCommands(e.GetData()) {
			continue
		}
		size += len(e.GetData())
		_ = wire.ReadCommands(e.GetData(), func(id wire.RequestID, _ []byte) { // the applier reports a corrupt entry
			all++
			if id.Origin == b.live.Self {
				if p := w.getLocked(id.Seq); p != nil && p.uncommitted.Swap(false) {
					own++
				}
			}
		})
	}
	w.mu.Unlock()
	// Add before subtracting. A concurrent caller then sees too long a backlog for a moment, and not too short a one.
	b.queued.Add(all)
	b.queuedIndex.Store(entries[len(entries)-1].GetIndex())
	b.uncommitted.Add(-own)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.window.Committed(fair.Commands{All: int(all), Own: int(own), Bytes: size}, len(b.live.View().Membership.Members))
	b.admitWaitingLocked()
}

// slowApply describes how far the state machine is behind, for diagnostics. It returns nil unless the state machine is
// far behind, or proposals were recently refused for that reason.
func (b *backlog) slowApply() *diagnose.Backlog {
	commands := b.unapplied() + b.waiting.Load()
	long := b.unapplied() > 0 && b.timeFor(commands) > maxBacklog
	if !long && !b.overloaded() {
		return nil
	}
	return &diagnose.Backlog{Commands: int(commands), Cost: b.timeFor(1)}
}
