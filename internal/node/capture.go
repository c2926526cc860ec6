package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// capture is a goroutine that writes or hashes a captured state while the applier continues.
type capture struct {
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the captured state is closed
	err    error         // valid when done is closed
}

func (c *capture) wait() error {
	<-c.done
	return c.err
}

// capturing reports whether a captured state is in use. Like all methods in this file, it is
// called by the applier.
func (n *Node) capturing() bool {
	if n.capture == nil {
		return false
	}
	select {
	case <-n.capture.done:
		return false
	default:
		return true
	}
}

// useCaptured calls use in a new goroutine, and then closes state.
func (n *Node) useCaptured(state statemachine.Captured, use func(context.Context) error) *capture {
	ctx, cancel := context.WithCancelCause(n.ctx)
	c := &capture{cancel: cancel, done: make(chan struct{})}
	n.capture = c
	n.spawn(func() {
		defer close(c.done)
		defer cancel(nil)
		if c.err = use(ctx); c.err != nil && ctx.Err() != nil {
			c.err = context.Cause(ctx)
		}
		if err := state.Close(); err != nil {
			n.fail(fmt.Errorf("state machine: close a captured state: %w", errors.Join(err, c.err)))
		}
	})
	return c
}

// captureCheckpoint implements member.Applier.Capture. The machine must be a Capturer.
func (n *Node) captureCheckpoint(dir string) (wait func() error, err error) {
	if n.capturing() {
		return nil, member.ErrCaptureBusy
	}
	state, err := n.cfg.Disk.Machine.(statemachine.Capturer).Capture()
	if err != nil {
		return nil, err
	}
	return n.useCaptured(state, func(ctx context.Context) error { return state.Checkpoint(ctx, dir) }).wait, nil
}

// endCapture interrupts the use of a captured state and waits until the state is closed. It is
// called before a received snapshot replaces the state.
func (n *Node) endCapture() {
	if c := n.capture; c != nil {
		c.cancel(snapshot.ErrStale)
		<-c.done
	}
}
