package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/internal/units"
)

// read is a linearizable read whose caller waits.
type read struct {
	ahead bool // the read doesn't wait for the state machine
	done  chan struct{}
	index uint64
	err   error

	traced *timeline.Request // nil if the read is not traced

	// Owned by the event loop.
	token    uint64 // 0: not passed to the member
	canceled bool   // the context has ended
}

func (r *read) finish(index uint64, err error) {
	r.index, r.err = index, err
	r.done <- struct{}{}
}

// ReadIndex waits until the state machine has applied everything that was committed before the
// call; see muster.Node.ReadIndex.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	return n.awaitRead(ctx, false)
}

// awaitRead implements ReadIndex, and ReadAhead if ahead is true.
func (n *Node) awaitRead(ctx context.Context, ahead bool) (uint64, error) {
	if err := n.checkRequest(ctx); err != nil {
		return 0, err
	}
	if n.live.View().CutOff {
		return 0, errCutOff
	}
	r, ok := n.spareReads.Get().(*read)
	if !ok {
		r = &read{done: make(chan struct{}, 1)}
	}
	r.ahead, r.traced = ahead, n.tracer.request(ctx)
	if !n.in.put(func(in *inputs) { in.reads = append(in.reads, r) }) {
		return 0, n.live.StoppedErr()
	}
	if n.callbacks.awaitRequest(ctx, r.done) {
		index, err := r.index, r.err
		*r = read{done: r.done}
		n.spareReads.Put(r)
		return index, err
	}
	if n.ended.Err() != nil { // a stalled disk blocks the event loop, which should have finished r
		return 0, n.live.StoppedErr()
	}
	// Don't return r to the pool. The event loop may still finish r, which would complete a later read with a stale
	// index.
	n.call(func() { n.cancelRead(r) })
	if n.callbacks.inApplier() {
		return 0, live.ErrInApplier
	}
	return 0, fmt.Errorf("%w: %w", n.readErr(ctx), ctx.Err())
}

// read passes reads to the member. It is called on the event loop.
func (n *Node) read(rs []*read) {
	for _, r := range rs {
		switch {
		case r.canceled:
		case !n.m.InCluster():
			r.finish(0, live.ErrNotMember)
		case r.ahead:
			r.token = n.m.ReadAhead()
			n.reading[r.token] = r
		default:
			r.token = n.m.Read()
			n.reading[r.token] = r
		}
	}
}

// cancelRead removes a read whose context has ended. It is called on the event loop.
func (n *Node) cancelRead(r *read) {
	r.canceled = true
	if n.reading[r.token] == r {
		delete(n.reading, r.token)
		n.m.CancelRead(r.token)
	}
}

// readErr returns the error for a read whose context ended before the read was done.
func (n *Node) readErr(ctx context.Context) error {
	switch missing := noLeaderErr(n.live.View()); {
	case missing != nil:
		return missing
	case n.backlog.unapplied() > 0:
		return errors.New("the state machine has not applied all committed commands yet")
	case errors.Is(ctx.Err(), context.Canceled):
		return errors.New("the read was not confirmed yet")
	}
	return errNoAnswer
}

// noLeaderErr returns ErrNotMember or ErrNotLeader if this node knows no leader, and otherwise nil.
func noLeaderErr(v *member.View) error {
	switch {
	case !v.InCluster():
		return live.ErrNotMember
	case v.Status.Leader == 0:
		return live.ErrNotLeader
	}
	return nil
}

var errNoAnswer = fmt.Errorf("%w: no quorum has confirmed the leader in time", live.ErrNotLeader)

// WaitForVoters waits until this node is ready, and the cluster has at least the given number of voters; see
// muster.Node.WaitForVoters. With 0 voters it is the same as Ready.
func (n *Node) WaitForVoters(ctx context.Context, voters int) error {
	// Ready comes first, because a member that has just started may have an outdated membership.
	if err := n.Ready(ctx); err != nil || voters <= 0 {
		return err
	}
	err := n.live.Wait(ctx, func(v *member.View) bool { return !v.Status.Joint && len(v.Membership.Voters()) >= voters })
	if err != nil && ctx.Err() != nil {
		v := n.live.View()
		return fmt.Errorf("waiting for %d voters; the cluster has %s and %s: %w", voters,
			units.Count(len(v.Membership.Members), "member"), units.Count(len(v.Membership.Voters()), "voter"), ctx.Err())
	}
	return err
}

// AwaitRefusal returns [member.ErrConfig] if the node refuses to found a cluster alone. That is known only after the
// node has waited for an existing cluster to dial it. For all other nodes, AwaitRefusal returns nil at once.
func (n *Node) AwaitRefusal(ctx context.Context) error {
	err := n.live.Wait(ctx, func(v *member.View) bool { return !v.AboutToRefuse })
	if errors.Is(err, member.ErrConfig) {
		return context.Cause(n.live.Context())
	}
	return err
}

// Ready waits until this node is a member, knows the leader, and has applied everything that
// was committed at that time; see muster.Node.Ready.
func (n *Node) Ready(ctx context.Context) error {
	if n.callbacks.inApplier() {
		return live.ErrInApplier
	}
	err := n.live.Wait(ctx, live.HasLeader)
	if err == nil {
		// Knowing the leader is not enough: this member may still be far behind.
		_, err = n.ReadIndex(ctx)
	}
	if err == nil {
		// While this member was behind, the leader may have committed writes with the witness, a voter without data.
		// Wait until this member counts as up to date again, because until then it can't take over as leader.
		err = n.live.Wait(ctx, func(v *member.View) bool { return !v.Status.Degraded.Lacks(n.cfg.Self.NodeID) })
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("not ready: %w", ctx.Err())
	}
	return err
}
