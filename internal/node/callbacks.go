package node

import (
	"bytes"
	"context"
	"fmt"
	goruntime "runtime"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/node/member"
)

// The node calls the program's functions on goroutines that it waits for. If such a callback
// waited for the node in turn, both would hang. No argument tells Close or Propose that the caller
// is a callback, so the node recognizes its own goroutines by their IDs.
//
// That is too slow for each proposal and read. They begin unchecked, and check their goroutine only
// if they still wait when the applier has been in one batch for a whole tick.

// callbacks identifies the goroutines on which the node may call the program.
type callbacks struct {
	goroutines sync.Map     // the keys are goroutine IDs
	answering  atomic.Int64 // calls of Config.Answer for other members
	delivering atomic.Bool  // deliverEvents has not returned

	applier  uint64        // the applier's goroutine ID; valid while applying is true
	applying atomic.Bool   // the applier is busy
	batches  atomic.Uint64 // number of batches that the applier has begun
	atTick   uint64        // batches at the last tick; owned by the event loop
	alarm    atomic.Pointer[alarm]

	// misused is set when the state machine has made a call that is not allowed. From then on all calls are checked
	// before they begin. Otherwise each command that Apply proposes could make it propose another.
	misused atomic.Bool
}

// alarm wakes the callers that wait for a proposal or a read. One channel serves both of its causes, because each
// channel that the callers share adds contention.
type alarm struct {
	rung <-chan struct{} // closed when the applier is stuck, or the node has ended
	ring context.CancelFunc
}

func (n *Node) newAlarm() *alarm {
	ctx, cancel := context.WithCancel(n.ended)
	return &alarm{ctx.Done(), cancel}
}

// checkApplier rings the alarm if the applier is in the same batch as at the last tick.
func (n *Node) checkApplier() {
	c := &n.callbacks
	batches := c.batches.Load()
	if batches == c.atTick && c.applying.Load() {
		c.alarm.Swap(n.newAlarm()).ring()
	}
	c.atTick = batches
}

// awaitRequest receives from done. It returns false if ctx or the node ends first, or if the caller
// turns out to be the state machine.
func (n *Node) awaitRequest(ctx context.Context, done <-chan struct{}) bool {
	for wake := n.callbacks.alarm.Load().rung; ; wake = n.ended.Done() {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-wake:
			if n.ended.Err() != nil || n.callbacks.inApplier() {
				return false
			}
		}
	}
}

// goroutineID returns the ID of the calling goroutine. It takes several microseconds.
func goroutineID() uint64 {
	var buf [64]byte
	fields := bytes.Fields(buf[:goruntime.Stack(buf[:], false)]) // goroutine 18 [running]:
	id, _ := strconv.ParseUint(string(fields[1]), 10, 64)
	return id
}

// runOwned calls f. While f runs, InCallback returns true on the calling goroutine.
func (n *Node) runOwned(f func()) {
	id := goroutineID()
	n.callbacks.goroutines.Store(id, nil)
	defer n.callbacks.goroutines.Delete(id)
	f()
}

// spawn calls f in a new goroutine, which Close waits for.
func (n *Node) spawn(f func()) { n.wg.Go(func() { n.runOwned(f) }) }

// InCallback reports whether the caller runs on a goroutine that Close waits for.
func (n *Node) InCallback() bool {
	_, ok := n.callbacks.goroutines.Load(goroutineID())
	return ok
}

// inApplier reports whether the state machine is the caller, and records that in c.misused. It is slow
// while the applier is busy.
func (c *callbacks) inApplier() bool {
	if !c.applying.Load() || goroutineID() != c.applier {
		return false
	}
	c.misused.Store(true)
	return true
}

var errInApplier = fmt.Errorf("%w: the method waits for the state machine, so call it from another goroutine", ErrInCallback)

// checkCaller returns an error if a request that waits for the cluster must not begin. If the node
// is about to found a cluster alone, checkCaller waits for that, so that a program can use such a node
// as soon as it has started.
func (n *Node) checkCaller(ctx context.Context) error {
	if n.callbacks.inApplier() {
		return errInApplier
	}
	return n.checkRequest(ctx)
}

// checkRequest is like checkCaller for the frequent requests, which wait with awaitRequest.
func (n *Node) checkRequest(ctx context.Context) error {
	if n.callbacks.misused.Load() && n.callbacks.inApplier() {
		return errInApplier
	}
	if n.live.view.Load().AboutToFound {
		// The caller reports a node that has stopped.
		_ = n.wait(ctx, func(v *member.View) bool { return !v.AboutToFound })
	}
	err := ctx.Err()
	if err != nil {
		if missing := n.noLeaderErr(); missing != nil {
			err = fmt.Errorf("%w: %w", missing, err)
		}
	}
	return err
}
