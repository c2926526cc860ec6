package node

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/outcome"
)

// A command that is in the log must be applied, even if its caller has given up. If commands
// arrived faster than the state machine applies them, the log would soon hold only such commands.
// So a command is proposed only while the backlog, the time that the state machine needs for
// the commands before it, is short. Otherwise its caller waits in a queue, which it can leave
// without consequences, or is refused if its turn would come too late.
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

	queued      atomic.Int64  // commands that were passed to the applier, and are not applied
	queuedIndex atomic.Uint64 // index of the last entry that was passed to the applier
	uncommitted atomic.Int64  // commands of this member that are admitted, but not queued yet
	waiting     atomic.Int64  // callers.Len()
	refusedAt   atomic.Pointer[time.Time]

	mu      sync.Mutex
	callers list.List // of *caller, in the order of arrival
}

// overloaded reports whether a proposal was recently refused because the state machine is too far behind.
func (b *backlog) overloaded() bool {
	at := b.refusedAt.Load()
	return at != nil && time.Since(*at) < overloadTime
}

// caller is a call of Propose that waits until the state machine has fewer commands left to apply.
type caller struct {
	deadline time.Time // zero: none
	admitted chan struct{}
	place    *list.Element // in backlog.callers; nil once the caller is admitted
	number   int64         // one more than that of the caller before it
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
	wait := b.timeFor(unapplied + members*uncommitted)
	return unapplied+uncommitted < b.limit.Load() && (wait <= shortBacklog || wait <= min(maxBacklog, patience(deadline)))
}

// admit waits until a command may be proposed, and counts it as uncommitted.
func (b *backlog) admit(ctx context.Context) error {
	deadline, _ := ctx.Deadline()
	// A new caller must not overtake the queue, or the waiting callers could starve.
	if b.waiting.Load() == 0 && b.hasRoomFor(deadline) {
		b.uncommitted.Add(1)
		return nil
	}
	c := &caller{deadline: deadline, admitted: make(chan struct{})}
	if waits, err := b.enqueue(c); !waits {
		return err
	}
	stuck := b.callbacks.alarm.Load().rung
	for {
		// The checks become more frequent as the deadline nears, because the estimate can rise at the end of any
		// batch. A late caller that is not refused holds up the callers behind it, while the state machine idles.
		var recheck <-chan time.Time
		if !deadline.IsZero() {
			recheck = time.After(min(max(patience(deadline)/3, time.Millisecond), 2*maxBacklog))
		}
		var check func(*caller) error
		select {
		case <-c.admitted:
			return nil
		case <-stuck:
			stuck = nil
			if !b.callbacks.inApplier() {
				continue
			}
			check = func(*caller) error { return outcome.ErrInApplier }
		case <-recheck:
			check = b.refuseIfLate
		case <-ctx.Done():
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

// enqueue adds c to the queue of proposals that wait for the state machine to catch up, unless c can proceed or be
// refused at once.
func (b *backlog) enqueue(c *caller) (waits bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if last := b.callers.Back(); last != nil {
		c.number = last.Value.(*caller).number + 1
	}
	c.place = b.callers.PushBack(c)
	b.waiting.Add(1)
	// Check again now that c is counted. admitWaiting skips an empty queue, so room may have appeared unnoticed.
	b.admitWaitingLocked()
	if c.place != nil && b.overloaded() {
		if err = b.refuseIfLate(c); err != nil {
			b.remove(c)
		}
	}
	return c.place != nil, err
}

// removeIf removes c from the queue of waiting proposals if check returns an error, and returns that error. It returns
// nil if c has already been allowed to propose.
func (b *backlog) removeIf(c *caller, check func(*caller) error) (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.place != nil {
		if err = check(c); err != nil {
			b.remove(c)
		}
	}
	return err
}

func (b *backlog) remove(c *caller) {
	b.callers.Remove(c.place)
	b.waiting.Add(-1)
	c.place = nil
}

// refuseIfLate returns ErrOverloaded if the state machine would get to the command of c too late.
// The caller must hold backlog.mu.
func (b *backlog) refuseIfLate(c *caller) error {
	unapplied := b.unapplied()
	if unapplied == 0 {
		return nil // c waits for something else, such as a quorum
	}
	ahead := min(c.number-b.callers.Front().Value.(*caller).number, b.waiting.Load()-1)
	commands := unapplied + b.uncommitted.Load() + ahead
	if wait := b.timeFor(commands); wait > max(shortBacklog, patience(c.deadline)) {
		b.refusedAt.Store(new(time.Now()))
		return fmt.Errorf("%w: the state machine needs about %v for the %d commands before this one",
			outcome.ErrOverloaded, wait.Round(time.Millisecond), commands)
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
		c := b.callers.Front().Value.(*caller)
		if !b.hasRoomFor(c.deadline) {
			return
		}
		b.wake(c)
	}
}

// wake lets c, a waiting call of Propose, go on to propose its command.
func (b *backlog) wake(c *caller) {
	b.uncommitted.Add(1)
	b.remove(c)
	close(c.admitted)
}

// admitAtTick is like admitWaiting, but admits at least one caller if the state machine is idle.
// The uncommitted commands may have been lost on their way to the leader, and only a later
// command reveals that.
func (b *backlog) admitAtTick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if first := b.callers.Front(); first != nil && b.unapplied() == 0 {
		b.wake(first.Value.(*caller))
	}
	b.admitWaitingLocked()
}

// countCommitted counts the commands in newly committed entries as waiting to be applied. Those that this node has
// proposed no longer count as uncommitted. It is called on the event loop, before the applier gets the entries.
func (b *backlog) countCommitted(entries []*raftpb.Entry, w *waiters) {
	var all, own int64
	w.mu.Lock()
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal || !wire.HasCommands(e.GetData()) {
			continue
		}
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
	b.admitWaiting()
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
