package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/timeline"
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
	if n.live.view.Load().CutOff {
		return 0, errCutOff
	}
	r, ok := n.spareReads.Get().(*read)
	if !ok {
		r = &read{done: make(chan struct{}, 1)}
	}
	r.ahead, r.traced = ahead, n.tracedRequest(ctx)
	if !n.in.put(func(in *inputs) { in.reads = append(in.reads, r) }) {
		return 0, n.stoppedErr()
	}
	if n.awaitRequest(ctx, r.done) {
		index, err := r.index, r.err
		*r = read{done: r.done}
		n.spareReads.Put(r)
		return index, err
	}
	if n.ended.Err() != nil { // a stalled disk blocks the event loop, which should have finished r
		return 0, n.stoppedErr()
	}
	n.call(func() { n.cancelRead(r) })
	if n.callbacks.inApplier() {
		return 0, errInApplier
	}
	return 0, fmt.Errorf("%w: %w", n.readErr(ctx), ctx.Err())
}

// read passes reads to the member. It is called on the event loop.
func (n *Node) read(rs []*read) {
	for _, r := range rs {
		switch {
		case r.canceled:
		case !n.m.InCluster():
			r.finish(0, ErrNotMember)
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
	switch missing := n.noLeaderErr(); {
	case missing != nil:
		return missing
	case n.unapplied() > 0:
		return errors.New("the state machine has not applied all committed commands yet")
	case errors.Is(ctx.Err(), context.Canceled):
		return errors.New("the read was not confirmed yet")
	}
	return errNoAnswer
}

// noLeaderErr returns ErrNotMember or ErrNotLeader if this node knows no leader, and otherwise nil.
func (n *Node) noLeaderErr() error {
	switch v := n.live.view.Load(); {
	case !v.InCluster():
		return ErrNotMember
	case v.Status.Leader == 0:
		return ErrNotLeader
	}
	return nil
}

var errNoAnswer = fmt.Errorf("%w: no quorum has confirmed the leader in time", ErrNotLeader)
