package node

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// capture is a goroutine that writes or hashes a point-in-time view of the state machine, while the applier goes on
// applying commands.
type capture struct {
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the captured state is closed
	err    error         // valid when done is closed
}

func (c *capture) wait() error {
	<-c.done
	return c.err
}

// captures runs the goroutines that write or hash a point-in-time view of the state machine, one at a time. It
// implements statehash.Captures, and is owned by the applier.
type captures struct {
	live    *live.State
	machine statemachine.Capturer // nil if the state machine can't capture its state
	last    *capture              // or nil
}

// Busy reports whether a point-in-time view of the state machine is still being written or hashed.
func (cs *captures) Busy() bool { return cs.last != nil && !wait.IsClosed(cs.last.done) }

// Wait waits until no point-in-time view of the state machine is being written or hashed.
func (cs *captures) Wait() {
	if cs.last != nil {
		<-cs.last.done
	}
}

// Use runs the callback in a new goroutine, and closes state afterwards. An error from the callback stops the node.
func (cs *captures) Use(state io.Closer, use func() error) {
	cs.start(state, func(context.Context) error {
		if err := use(); err != nil {
			cs.live.Stop(err)
		}
		return nil
	})
}

// start runs the callback in a new goroutine, and closes state when the callback returns.
func (cs *captures) start(state io.Closer, use func(context.Context) error) *capture {
	ctx, cancel := context.WithCancelCause(cs.live.Context())
	c := &capture{cancel: cancel, done: make(chan struct{})}
	cs.last = c
	cs.live.Go(func() {
		defer close(c.done)
		defer cancel(nil)
		if c.err = use(ctx); c.err != nil && ctx.Err() != nil {
			c.err = context.Cause(ctx)
		}
		if err := state.Close(); err != nil {
			cs.live.Stop(fmt.Errorf("state machine: close a captured state: %w", errors.Join(err, c.err)))
		}
	})
	return c
}

// checkpoint implements member.Applier.Capture. The machine must be a Capturer.
func (cs *captures) checkpoint(dir string) (func() error, error) {
	if cs.Busy() {
		return nil, member.ErrCaptureBusy
	}
	state, err := cs.machine.Capture()
	if err != nil {
		return nil, err
	}
	return cs.start(state, func(ctx context.Context) error { return state.Checkpoint(ctx, dir) }).wait, nil
}

// copy is like checkpoint, for a machine that copies its files. It needn't check Busy: the member takes one snapshot at
// a time, and background hashing runs only on a Capturer.
func (cs *captures) copy(m storehooks.Copier, dir string) (func() error, error) {
	finish, err := m.BeginCheckpoint(dir)
	if err != nil {
		return nil, err
	}
	return cs.start(io.NopCloser(nil), finish).wait, nil
}

// interrupt cancels the background job that reads a point-in-time view of the state machine, such as writing a
// snapshot, and waits until the view is closed. It is called before a received snapshot replaces the state.
func (cs *captures) interrupt() {
	if c := cs.last; c != nil {
		c.cancel(snapshot.ErrStale)
		<-c.done
	}
}
