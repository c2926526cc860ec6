package node

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// The node calls the program's callbacks on goroutines that it waits for. If a callback in turn waited for the node,
// both would deadlock. Close and Propose can't tell from their arguments that the caller is a callback, so the node
// recognizes its own goroutines by their IDs.
//
// Looking up the ID is too slow for every proposal and read. These check it only if they are still waiting after the
// state machine has spent a whole tick on one batch.

// callbacks tracks the calls that the node is making into the program.
type callbacks struct {
	ended      context.Context // see Node.ended
	answering  atomic.Int64    // calls of Config.Answer for other members
	delivering atomic.Bool     // deliverEvents has not returned

	applier  uint64        // the applier's goroutine ID; valid while applying is true
	applying atomic.Bool   // the applier is busy
	batches  atomic.Uint64 // number of batches that the applier has begun
	atTick   uint64        // batches at the last tick; owned by the event loop
	alarm    atomic.Pointer[alarm]

	// misused is set once the state machine makes a call that would deadlock, such as Propose. The first such call is
	// detected only after it has started. Later ones are refused up front, so that Apply can't propose commands in an
	// endless loop.
	misused atomic.Bool
}

// alarm wakes the callers that wait for a proposal or a read, either because the state machine is stuck or because the
// node has ended. Both cases use one channel, because each channel that the callers share adds contention.
type alarm struct {
	rung <-chan struct{} // closed when the applier is stuck, or the node has ended
	ring context.CancelFunc
}

func (c *callbacks) newAlarm() *alarm {
	ctx, cancel := context.WithCancel(c.ended)
	return &alarm{ctx.Done(), cancel}
}

// checkApplier wakes all callers blocked on a proposal or read if the same batch has been running since the last tick.
// One of those callers may be the state machine itself, which would otherwise deadlock.
func (c *callbacks) checkApplier() {
	batches := c.batches.Load()
	if batches == c.atTick && c.applying.Load() {
		c.alarm.Swap(c.newAlarm()).ring()
	}
	c.atTick = batches
}

// awaitRequest waits until done signals the end of a proposal or read. It returns false if ctx or the node ends first,
// or if it was called from within the state machine, where waiting would deadlock.
func (c *callbacks) awaitRequest(ctx context.Context, done <-chan struct{}) bool {
	for wake := c.alarm.Load().rung; ; {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-wake:
			if c.ended.Err() != nil || c.inApplier() {
				return false
			}
			wake = c.ended.Done()
		}
	}
}

// InCallback reports whether the caller runs on a goroutine that Close waits for.
func (n *Node) InCallback() bool { return n.live.OwnsCaller() }

// inApplier reports whether it is called from within the state machine, on the goroutine that applies commands. If so,
// it sets c.misused. While commands are being applied it is slow, because it looks up the goroutine's ID.
func (c *callbacks) inApplier() bool {
	if !c.applying.Load() || live.GoroutineID() != c.applier {
		return false
	}
	c.misused.Store(true)
	return true
}

// checkCaller checks that the caller may start a blocking request. If the node is about to found a single-node cluster,
// checkCaller waits for the founding, so that the node is usable right after it starts.
func (n *Node) checkCaller(ctx context.Context) error {
	if n.callbacks.inApplier() {
		return live.ErrInApplier
	}
	return n.checkRequest(ctx)
}

// checkRequest returns an error if a proposal or read must not start. It is cheaper than checkCaller, because it relies
// on a later awaitRequest to detect calls made from within the state machine.
func (n *Node) checkRequest(ctx context.Context) error {
	if n.callbacks.misused.Load() && n.callbacks.inApplier() {
		return live.ErrInApplier
	}
	if n.live.View().AboutToFound {
		// Ignore the error: if the node has stopped, the caller reports that.
		_ = n.live.Wait(ctx, func(v *member.View) bool { return !v.AboutToFound })
	}
	err := ctx.Err()
	if err != nil {
		if missing := noLeaderErr(n.live.View()); missing != nil {
			err = fmt.Errorf("%w: %w", missing, err)
		}
	}
	return err
}
