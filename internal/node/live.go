package node

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/node/member"
)

// live holds the state of the event loop that other goroutines may read.
type live struct {
	view      atomic.Pointer[member.View]
	applied   atomic.Uint64
	committed atomic.Uint64
	refusals  refusals
	contact   contact

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when the view changes
}

// publish stores a new view. It is called on the event loop, and by Start before the event
// loop runs.
func (l *live) publish(v *member.View) {
	l.view.Store(v)
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.changed)
	l.changed = make(chan struct{})
}

// wait waits until ok returns true for the current view. It returns an error if ctx or the
// node ends first.
func (n *Node) wait(ctx context.Context, ok func(*member.View) bool) error {
	for {
		n.live.mu.Lock()
		changed := n.live.changed
		n.live.mu.Unlock()
		if ok(n.live.view.Load()) {
			return nil
		}
		select {
		case <-changed:
		case <-n.ctx.Done():
			return n.stoppedErr()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Ready waits until this node is a member, knows the leader, and has applied everything that
// was committed at that time; see muster.Node.Ready.
func (n *Node) Ready(ctx context.Context) error {
	if n.callbacks.inApplier() {
		return errInApplier
	}
	err := n.wait(ctx, func(v *member.View) bool { return v.InCluster() && v.Status.Leader != 0 })
	if err == nil {
		_, err = n.ReadIndex(ctx)
	}
	if err != nil && ctx.Err() != nil {
		if why := n.Why(); len(why) > 0 {
			return fmt.Errorf("not ready: %s: %w", why[0].Text, ctx.Err())
		}
		return fmt.Errorf("not ready: %w", ctx.Err())
	}
	return err
}
