package node

import (
	"container/list"
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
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

	queued      atomic.Int64  // commands that were passed to the applier, and are not applied
	queuedIndex atomic.Uint64 // index of the last entry that was passed to the applier
	uncommitted atomic.Int64  // commands of this member that are admitted, but not queued yet
	waiting     atomic.Int64  // callers.Len()
	refusedAt   atomic.Pointer[time.Time]

	mu      sync.Mutex
	callers list.List // of *caller, in the order of arrival
}

// overloaded reports whether a caller was refused lately.
func (b *backlog) overloaded() bool {
	at := b.refusedAt.Load()
	return at != nil && time.Since(*at) < overloadTime
}

// caller is a call of Propose that waits for a shorter backlog.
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
func (n *Node) unapplied() int64 {
	passed := max(n.backlog.queuedIndex.Load(), n.live.applied.Load())
	return n.backlog.queued.Load() + int64(max(n.live.committed.Load(), passed)-passed)
}

// hasRoomFor reports whether the backlog is short enough for a command with this deadline. It
// assumes that each other member has as many uncommitted commands as this one.
func (n *Node) hasRoomFor(deadline time.Time) bool {
	b, members := &n.backlog, int64(max(1, len(n.live.view.Load().Membership.Members)))
	unapplied, uncommitted := n.unapplied(), b.uncommitted.Load()
	wait := b.timeFor(unapplied + members*uncommitted)
	return unapplied+uncommitted < b.limit.Load() && (wait <= shortBacklog || wait <= min(maxBacklog, patience(deadline)))
}

// admit waits until a command may be proposed, and counts it as uncommitted.
func (n *Node) admit(ctx context.Context) error {
	b := &n.backlog
	deadline, _ := ctx.Deadline()
	if b.waiting.Load() == 0 && n.hasRoomFor(deadline) {
		b.uncommitted.Add(1)
		return nil
	}
	c := &caller{deadline: deadline, admitted: make(chan struct{})}
	if waits, err := n.enqueue(c); !waits {
		return err
	}
	stuck := n.callbacks.alarm.Load().rung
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
			if stuck = nil; !n.callbacks.inApplier() {
				continue
			}
			check = func(*caller) error { return errInApplier }
		case <-recheck:
			check = n.refuseIfLate
		case <-ctx.Done():
			check = func(*caller) error { return n.notProposed(ctx) }
		case <-n.ctx.Done():
			check = func(*caller) error { return n.stoppedErr() }
		}
		if err := b.removeIf(c, check); err != nil {
			return err
		}
	}
}

// enqueue adds c to the queue, unless it can be admitted or refused at once.
func (n *Node) enqueue(c *caller) (waits bool, err error) {
	b := &n.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	if last := b.callers.Back(); last != nil {
		c.number = last.Value.(*caller).number + 1
	}
	c.place = b.callers.PushBack(c)
	b.waiting.Add(1)
	n.admitWaitingLocked()
	if c.place != nil && b.overloaded() {
		if err = n.refuseIfLate(c); err != nil {
			b.remove(c)
		}
	}
	return c.place != nil, err
}

// removeIf removes c from the queue if check returns an error, and returns that error. It returns
// nil if c has been admitted.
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
func (n *Node) refuseIfLate(c *caller) error {
	b := &n.backlog
	unapplied := n.unapplied()
	if unapplied == 0 {
		return nil // c waits for something else, such as a quorum
	}
	ahead := min(c.number-b.callers.Front().Value.(*caller).number, b.waiting.Load()-1)
	commands := unapplied + b.uncommitted.Load() + ahead
	if wait := b.timeFor(commands); wait > max(shortBacklog, patience(c.deadline)) {
		b.refusedAt.Store(new(time.Now()))
		return fmt.Errorf("%w: the state machine needs about %v for the %d commands before this one",
			ErrOverloaded, wait.Round(time.Millisecond), commands)
	}
	return nil
}

// admitWaiting admits as many waiting callers as the backlog allows. It is called when the
// backlog has shrunk.
func (n *Node) admitWaiting() {
	if b := &n.backlog; b.waiting.Load() > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
		n.admitWaitingLocked()
	}
}

func (n *Node) admitWaitingLocked() {
	b := &n.backlog
	for b.callers.Len() > 0 {
		c := b.callers.Front().Value.(*caller)
		if !n.hasRoomFor(c.deadline) {
			return
		}
		b.wake(c)
	}
}

// wake admits a waiting caller.
func (b *backlog) wake(c *caller) {
	b.uncommitted.Add(1)
	b.remove(c)
	close(c.admitted)
}

// admitAtTick is like admitWaiting, but admits at least one caller if the state machine is idle.
// The uncommitted commands may have been lost on their way to the leader, and only a later
// command reveals that.
func (n *Node) admitAtTick() {
	b := &n.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	if first := b.callers.Front(); first != nil && n.unapplied() == 0 {
		b.wake(first.Value.(*caller))
	}
	n.admitWaitingLocked()
}

// countCommitted moves the commands of committed entries into the count of queued ones. It is
// called on the event loop, before the applier gets the entries.
func (n *Node) countCommitted(entries []*raftpb.Entry) {
	b, w := &n.backlog, &n.waiters
	var all, own int64
	w.mu.Lock()
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal || !wire.HasCommands(e.GetData()) {
			continue
		}
		_ = wire.ReadCommands(e.GetData(), func(id wire.RequestID, _ []byte) { // the applier reports a corrupt entry
			all++
			if id.Origin == n.cfg.Self.NodeID {
				if p := w.getLocked(id.Seq); p != nil && p.uncommitted.Swap(false) {
					own++
				}
			}
		})
	}
	w.mu.Unlock()
	b.queued.Add(all)
	b.queuedIndex.Store(entries[len(entries)-1].GetIndex())
	b.uncommitted.Add(-own)
	n.admitWaiting()
}

// slowApply describes the backlog if it is long or callers were refused lately, and returns nil
// otherwise.
func (n *Node) slowApply() *diagnose.Backlog {
	b := &n.backlog
	commands := n.unapplied() + b.waiting.Load()
	long := n.unapplied() > 0 && b.timeFor(commands) > maxBacklog
	if !long && !b.overloaded() {
		return nil
	}
	return &diagnose.Backlog{Commands: int(commands), Cost: b.timeFor(1)}
}
