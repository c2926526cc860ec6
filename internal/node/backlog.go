package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// A command that is in the log must be applied, even if its caller has given up, and nothing can overtake it. So a
// command is proposed only if it fits a [fair.Window]. Otherwise it waits in a fair queue, where it can still be
// cancelled. A command is refused only when too little time is left to apply it.
//
// The window aims at one of these three latency targets. A command counts as a client's if its context has a
// [fair.Request].
var (
	// usualTarget is the default latency target, just tight enough to keep the state machine from falling behind. It is
	// half of maxBacklog, because the estimated apply rate may be twice the real one.
	usualTarget = fair.Target{Delay: maxBacklog / 2, Bases: 4, Growth: 32}
	// floodTarget is the latency target for client commands while the backlog exceeds floodCost. It gives up a little
	// throughput so that a newly arriving client doesn't wait long behind the flood.
	floodTarget = fair.Target{Delay: 30 * time.Millisecond, Bases: 8, Growth: 32}
	// sharedTarget is the tightest latency target. Its small batches reduce throughput, so it applies to client
	// commands only while a lightly loaded client is competing with a long queue.
	sharedTarget = fair.Target{Delay: 8 * time.Millisecond, Bases: 4, Growth: 2}
)

const (
	// maxBacklog is the longest time that the state machine should need to apply all waiting commands.
	maxBacklog = time.Second
	// floodCost is the estimated processing time of pending commands above which a member counts as flooded. It equals
	// 600 small commands, or 1.2 MB.
	floodCost = 12 * time.Millisecond
	// logBytes is the total size of the commands that must be in flight to keep the log busy: the most that can be on
	// its way to a follower's disk, plus half as much for the follower's next write.
	logBytes = replica.MaxAppendBytes * 3 / 2
	// modestRatio defines a light user: a client or member whose load is at most 1/modestRatio of the competing load.
	modestRatio = 4
	// recently is how long the latency target stays low after a command is refused or a light user sends a request.
	recently = time.Second
	// minWait is how long a command must have been queued before it can fail with ErrOverloaded. If its deadline comes
	// sooner, the cause is a short timeout rather than overload.
	minWait = 10 * time.Millisecond
	// firstBatch is the maximum number of commands in a batch that follows the previous one by more than batchPause.
	firstBatch = 256
	batchPause = 20 * time.Millisecond
)

// backlog holds back this member's proposals until the cluster has the capacity to apply them promptly.
type backlog struct {
	batches   batchSize
	live      *live.State
	callbacks *callbacks

	queued      atomic.Int64  // commands that were passed to the applier, and are not applied
	queuedIndex atomic.Uint64 // index of the last entry that was passed to the applier
	sharing     atomic.Bool   // commands wait because of sharedTarget

	committed map[cluster.NodeID]time.Duration // the cost of each member's commands in the last few ticks; owned by the event loop

	mu         sync.Mutex
	callers    fair.Queue[*caller]
	window     fair.Window
	admittedAt time.Time     // a command was admitted in turn
	appliedAt  time.Time     // a command of this member was applied
	latency    time.Duration // of that command
	refusedAt  time.Time
	modestAt   time.Time // see noteModest
	batchAt    time.Time // when the last batch of ProposeSome ended
	nextBatch  int       // the maximum number of commands in a batch that follows it without a pause

	roundTrips   map[cluster.NodeID]time.Duration // the shortest to each peer
	peers        int                              // the number of other members
	floodedPeers int                              // those whose cost in committed is above floodCost
}

// caller is a Propose call that is waiting because too many commands are in flight.
type caller struct {
	fair.Waiter[*caller] // its cost is 0 unless it is a client's

	request  *fair.Request // nil unless a client has sent the command
	commands int           // in the batch
	size     int           // of the commands
	timeout  time.Duration // from Since to its deadline, or wait.NoTimeout
	admitted chan struct{}
	share    fair.Share // set before admitted is closed
}

// unapplied estimates the number of commands that are committed but not applied. Commands are counted when Raft passes
// their entries to the applier. A committed entry that Raft still holds back counts as one command.
func (b *backlog) unapplied() int {
	passed := max(b.queuedIndex.Load(), b.live.Applied.Load())
	return int(b.queued.Load()) + int(max(b.live.Committed.Load(), passed)-passed)
}

// target returns a command's latency target: how long it may spend in the log. The request r is nil unless a client
// sent the command. The timeout is measured from the command's arrival.
func (b *backlog) target(r *fair.Request, timeout time.Duration, now time.Time) fair.Target {
	t, least := usualTarget, b.window.SyncTime()
	switch {
	case r == nil:
	case now.Sub(b.modestAt) < recently:
		t, least = sharedTarget, min(least, b.window.BaseTime())/2
		t.Most = t.Delay + b.window.BaseTime()/2 // one large command that was fast must not admit several more
	case b.window.Used()+time.Duration(b.callers.Cost()) > floodCost && !b.window.IsSmall():
		t = floodTarget
	}
	// Cap the latency target at a fraction of the caller's timeout, so that the command is applied in time. Use the
	// whole timeout, not the time left. Commands at the front of a long queue always have little time left, which would
	// shrink the window to almost nothing.
	if t.Delay = min(t.Delay, timeout/2); now.Sub(b.refusedAt) < recently {
		t.Delay, t.Growth, least = min(t.Delay, timeout/8), sharedTarget.Growth, 0
		// The latency target is t.Delay plus t.Bases times the latency of an idle cluster. In a slow cluster the second
		// part alone could exceed the timeout, so lower t.Bases too.
		for t.Bases > 1 && b.window.Time(t) > timeout/2 {
			t.Bases--
		}
	}
	if r == nil {
		return t
	}
	// The flooded members share what the log can carry. More commands would only wait at the leader, where no other
	// client can overtake them.
	logCost := fair.CostOf(0, logBytes)
	t.Most = min(cmp.Or(t.Most, logCost), logCost/time.Duration(1+b.floodedPeers))
	// Admit at least one disk sync's worth of client commands, or half of that beside a light user, unless commands are
	// being refused. The window grows only once per sync, so on a slow disk a burst would otherwise time out in the
	// queue. The burst may reach all members at once, before any of them counts as flooded.
	t.Least = min(least, logCost/time.Duration(1+b.peers))
	return t
}

// longWait returns the queueing time above which the node counts as overloaded.
func (b *backlog) longWait() time.Duration { return 3 * b.window.Time(floodTarget) }

// noteModest is called when a light user (a client or member with few commands) sends a request. If the head of the
// queue has waited longer than the given duration, it temporarily lowers the latency target to protect that user.
func (b *backlog) noteModest(now time.Time, long time.Duration) {
	if first := b.callers.First(); first != nil && now.Sub(first.Since) > long {
		b.modestAt = now
	}
}

// batchLimit returns the maximum cost and number of commands of a batch for a caller with the given context. The cost
// leaves half of the window to other callers, and more if any are waiting.
//
// The window may have been measured with commands that are much faster to apply. So the first batch after a pause is
// small, as in TCP's slow start, and its latency limits the next one.
func (b *backlog) batchLimit(ctx context.Context) (cost time.Duration, commands int) {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if commands = b.nextBatch; now.Sub(b.batchAt) > batchPause {
		commands = firstBatch
	}
	return b.window.Size(b.target(nil, timeoutOf(ctx, now), now)) / time.Duration(2+b.callers.Len()), commands
}

// noteBatch records that a batch with the given number of commands has ended, for [backlog.batchLimit].
func (b *backlog) noteBatch(commands int, took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fitting := float64(commands) * float64(b.window.Time(usualTarget)) / float64(2*max(took, time.Microsecond))
	b.batchAt, b.nextBatch = time.Now(), int(min(max(fitting, minBatch), maxBatchBytes))
}

// timeoutOf returns the time from now to the deadline of ctx, or wait.NoTimeout.
func timeoutOf(ctx context.Context, now time.Time) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline.Sub(now)
	}
	return wait.NoTimeout
}

// costOf returns the cost of a batch of commands with the given total size. r may be nil.
func costOf(r *fair.Request, commands, size int) time.Duration {
	return r.CommandCost(size) + fair.CostOf(commands-1, 0)
}

// admit waits until a batch of commands with the given total size may be proposed. It stores the reserved capacity in
// *share, which the caller must release. r is nil unless the commands come from a client.
//
// Thousands of goroutines may wait here, and their stacks barely fit in 8 KiB, so the functions on this call path pass
// large values by pointer.
func (b *backlog) admit(ctx context.Context, r *fair.Request, commands, size int, share *fair.Share) error {
	since := time.Now()
	timeout, cost := timeoutOf(ctx, since), costOf(r, commands, size)
	b.mu.Lock()
	// A new caller must not overtake the queue, or the waiting callers could starve.
	if b.callers.Len() == 0 && b.window.HasRoom(b.target(r, timeout, since)) {
		defer b.mu.Unlock()
		b.window.Take(share, cost, b.unapplied(), since)
		b.admittedAt = since
		return nil
	}
	b.mu.Unlock()
	c := &caller{request: r, commands: commands, size: size, timeout: timeout, admitted: make(chan struct{})}
	c.Since, c.Value = since, c
	if r != nil {
		c.Flow, c.Cost = r.Flow(), int64(cost)
		defer func() { r.Waited += time.Since(since) }()
	}
	err := b.await(ctx, c, b.enqueue(c))
	*share = c.share
	return err
}

// enqueue admits or queues c, and returns how long c may wait.
func (b *backlog) enqueue(c *caller) (patience time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if level, others, isNew := b.callers.NewAt(&c.Flow); isNew && c.request != nil {
		if others >= modestRatio {
			b.noteModest(now, b.longWait())
		}
		if b.window.TakeSpare(&c.share, level, time.Duration(c.Cost), b.unapplied(), now) {
			close(c.admitted)
			return 0
		}
	}
	b.callers.Add(&c.Waiter)
	b.admitWaiting(now)
	return b.patience(c, now)
}

// patience returns how much longer c may wait. Its command must enter the log twice the latency target before its
// deadline. The caller must hold b.mu.
func (b *backlog) patience(c *caller, now time.Time) time.Duration {
	return c.timeout - now.Sub(c.Since) - min(2*b.window.Time(b.target(c.request, c.timeout, now)), c.timeout/2)
}

// await blocks until c may propose its command, and returns nil. It returns an error if c leaves the queue unadmitted.
func (b *backlog) await(ctx context.Context, c *caller, patience time.Duration) (err error) {
	var late <-chan time.Time
	if c.timeout != wait.NoTimeout {
		late = time.After(patience)
	}
	for stuck := b.callbacks.alarm.Load().rung; ; {
		select {
		case <-c.admitted:
			return nil
		case <-stuck:
			if stuck = nil; b.callbacks.inApplier() {
				err = live.ErrInApplier
			}
		case <-late:
			late, err = b.checkLate(c)
		case <-ctx.Done():
			err = b.notProposed(ctx)
		case <-b.live.Context().Done():
			err = b.live.StoppedErr()
		}
		if err != nil {
			return b.leave(c, err)
		}
	}
}

// leave removes c from the queue and returns err. It returns nil if c was admitted meanwhile.
func (b *backlog) leave(c *caller, err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.callers.Remove(&c.Waiter) {
		return nil
	}
	now := time.Now()
	if errors.Is(err, live.ErrOverloaded) {
		b.refusedAt = now
	}
	b.admitWaiting(now)
	return err
}

// checkLate returns ErrOverloaded for a queued proposal that is about to time out because of other commands. It returns
// no error if the delay has another cause, such as a lost quorum. If the latency target has fallen since c arrived, c
// may wait longer, and the returned channel fires when the next check is due.
func (b *backlog) checkLate(c *caller) (<-chan time.Time, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if left := b.patience(c, time.Now()); left > 0 {
		return time.After(left), nil
	}
	waited := time.Since(c.Since)
	if waited < minWait || b.unapplied() == 0 && time.Since(b.appliedAt) > waited/2 {
		return nil, nil
	}
	return nil, fmt.Errorf("%w: the command has waited %v for its turn", live.ErrOverloaded, waited.Round(time.Millisecond))
}

// notProposed returns the error for a command whose context ended before the command was proposed.
func (b *backlog) notProposed(ctx context.Context) error {
	err := fmt.Errorf("%w: %w", errGivenUp, ctx.Err())
	if missing := noLeaderErr(b.live.View()); missing != nil {
		return fmt.Errorf("%w: %w", missing, err)
	}
	return err
}

// release frees the capacity that admit reserved for a command. err is nil if the command was applied.
func (b *backlog) release(r *fair.Request, share fair.Share, err error) {
	now := time.Now()
	took := now.Sub(share.Taken)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.appliedAt, b.latency = now, took
	}
	if err == nil || errors.Is(err, live.ErrUnknownOutcome) {
		b.window.Measure(share, took, r != nil)
	}
	// Even the smallest window lets each member have one command in the log. If the commands are large, that alone can
	// exceed the latency target. In that case, delay this member's next command by releasing the capacity late. The
	// delay is random, so that the members don't all propose at once. A latency with another cause, such as a state
	// machine that waited for its disk, must not start a delay: the log would be idle while callers run out of time.
	if excess := b.window.Crowding(share, took) - b.window.Time(sharedTarget); b.sharing.Load() && excess > 0 {
		pause := min(8*excess, b.longWait())
		time.AfterFunc(pause/2+rand.N(pause), func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.window.Release(share)
			b.admitWaiting(time.Now())
		})
		return
	}
	b.window.Release(share)
	b.admitWaiting(now)
}

// admitWaiting admits as many queued proposals as the limit on in-flight commands allows. The caller must hold b.mu.
func (b *backlog) admitWaiting(now time.Time) {
	for b.callers.Len() > 0 {
		if c := b.callers.First().Value; !b.window.HasRoom(b.target(c.request, c.timeout, now)) {
			break
		}
		b.admitFirst(now)
	}
	b.sharing.Store(b.callers.Cost() > 0 && now.Sub(b.modestAt) < recently)
}

// admitFirst lets the first waiting caller proceed.
func (b *backlog) admitFirst(now time.Time) {
	c := b.callers.Serve().Value
	b.window.Take(&c.share, costOf(c.request, c.commands, c.size), b.unapplied(), now)
	b.admittedAt = now
	close(c.admitted)
}

// tick is called at each heartbeat interval.
func (b *backlog) tick(interval time.Duration) {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.window.Distance = b.distance()
	b.peers, b.floodedPeers = max(len(b.live.View().Membership.Members)-1, 0), 0
	own := b.committed[b.live.Self]
	for id, cost := range b.committed {
		if id != b.live.Self && cost > floodCost {
			b.floodedPeers++
		}
		if modestRatio*cost < own {
			b.noteModest(now, b.longWait()/4) // a member that has most of the log has short waits
		}
		if b.committed[id] = cost / 4 * 3; cost < fair.CostOf(1, 0) {
			delete(b.committed, id)
		}
	}
	// Admit one more proposal if nothing has been applied lately. The commands in flight may have been lost on their
	// way to the leader, and only a later command reveals that. Wait longer than commands usually take, or these
	// proposals alone could overload a slow disk.
	quiet := min(now.Sub(b.appliedAt), now.Sub(b.admittedAt))
	if b.callers.Len() > 0 && b.unapplied() == 0 && quiet > 2*max(interval, min(b.latency, maxBacklog)) {
		b.admitFirst(now)
	}
	b.admitWaiting(now)
}

func (b *backlog) noteRoundTrip(to cluster.NodeID, took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.roundTrips == nil {
		b.roundTrips = map[cluster.NodeID]time.Duration{}
	}
	b.roundTrips[to] = min(cmp.Or(b.roundTrips[to], took), took)
}

// distance returns the round-trip time to the voters in the other region, or 0 if there are none.
func (b *backlog) distance() (d time.Duration) {
	st := &b.live.View().Status
	for _, m := range st.Members {
		if m.Role == cluster.Voter && replicated.InOtherRegion(st, m.Zone) {
			d = max(d, b.roundTrips[m.ID])
		}
	}
	return d
}

// countCommitted counts the commands in newly committed entries as waiting to be applied. It is called on the event
// loop, before the applier gets the entries.
func (b *backlog) countCommitted(entries []*raftpb.Entry) {
	var commands, bytes int
	var origin cluster.NodeID
	var cost time.Duration // of the current run of commands from origin
	for _, e := range entries {
		_ = member.EachCommand(e, func(id wire.RequestID, cmd []byte) { // the applier reports a corrupt entry
			commands, bytes = commands+1, bytes+len(cmd)
			if id.Origin != origin && cost > 0 {
				b.committed[origin], cost = b.committed[origin]+cost, 0
			}
			origin, cost = id.Origin, cost+fair.CostOf(1, len(cmd))
		})
	}
	if cost > 0 {
		b.committed[origin] += cost
	}
	b.queued.Add(int64(commands))
	b.queuedIndex.Store(entries[len(entries)-1].GetIndex())
	b.mu.Lock()
	defer b.mu.Unlock()
	b.window.Committed(commands, bytes, len(b.live.View().Membership.Members))
}

// synced records how long writing and syncing the given log appends took. Appends without commands count too, so that
// the sync time is known before the first client arrives.
func (b *backlog) synced(jobs []member.AppendJob, took time.Duration) {
	bytes, synced := 0, false
	for _, j := range jobs {
		a := &j.Append
		if a.Snapshot != nil { // restoring it is a part of took
			return
		}
		bytes, synced = bytes+a.Bytes(), synced || a.Sync && (len(a.Entries) > 0 || a.HardState != nil)
	}
	if synced {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.window.Synced(bytes, took)
	}
}

// WaitingCommands returns a summary of the proposals that wait for admission to the log.
func (n *Node) WaitingCommands() fair.Waiting {
	b := &n.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.callers.Waiting()
	w.Stalled = time.Since(b.appliedAt) > recently
	return w
}

// slowApply describes how far the state machine is behind, for diagnostics. It returns nil unless the state machine is
// far behind, or proposals were recently refused while it was busy.
func (b *backlog) slowApply() *diagnose.Backlog {
	b.mu.Lock()
	defer b.mu.Unlock()
	commands, cost := b.unapplied()+b.callers.Len(), time.Duration(b.batches.perCommand.Load())
	long := b.unapplied() > 0 && time.Duration(commands)*cost > maxBacklog
	if !long && time.Since(b.refusedAt) > 5*recently {
		return nil
	}
	return &diagnose.Backlog{Commands: commands, Cost: cost}
}
