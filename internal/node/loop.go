package node

import (
	"context"
	"fmt"
	goruntime "runtime"
	"time"
)

// loop runs the event loop until the node ends. It never waits for the network, the appender
// or the applier. It rarely uses the disk itself; see loopStalled.
func (n *Node) loop() {
	defer close(n.loopEnded)
	ticker := time.NewTicker(n.cfg.Heartbeat)
	defer ticker.Stop()
	defer n.recoverLogPanic()
	n.ticked.start()
	n.m.Drive()
	for n.ctx.Err() == nil {
		ticked := false
		select {
		case <-n.ctx.Done():
			return
		case <-ticker.C:
			ticked = true
		case <-n.in.wake:
			if len(n.reading)+n.waiters.count() > 1 {
				// Go runs a woken goroutine next. Let the other runnable callers add
				// their requests first, so that they share one round of messages.
				goruntime.Gosched()
			}
		}
		in := n.in.take()
		for _, f := range in.funcs {
			f()
		}
		n.noteContact(in.batches, ticked)
		n.step(in)
		if ticked {
			n.ticked.start()
			n.m.Tick()
		}
		n.propose(in.proposals)
		n.read(in.reads)
		n.in.recycle(in)
		n.m.Drive()
		n.previewCommit()
		n.finishCommits()
		n.commitKeyrings()
		n.recordConfirmedReads()
		if ticked {
			n.m.AfterTick()
			n.admitAtTick()
			n.checkApplier()
		}
	}
}

// recoverLogPanic recovers from the panic with which raft reacts to a log that can't be read,
// and stops the node. All other panics are bugs and continue.
func (n *Node) recoverLogPanic() {
	if n.m.LogError() == nil {
		return
	}
	if recover() != nil {
		n.fail(fmt.Errorf("read the log: %w", n.m.LogError()))
	}
}

// step passes finished jobs and received messages to the member.
func (n *Node) step(in inputs) {
	for _, j := range in.appended {
		n.m.Appended(j)
	}
	for _, c := range in.completed {
		n.m.Completed(c)
	}
	for _, b := range in.batches {
		n.m.Messages(b.from, b.batch)
	}
}

// onLoop runs work on the event loop and returns its result. If it returns an error, the event
// loop may still run work later.
func onLoop[T any](ctx context.Context, n *Node, work func() T) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	out := make(chan T, 1)
	if !n.call(func() { out <- work() }) {
		return none, n.stoppedErr()
	}
	return receive(ctx, n, out)
}

// receive returns the next value from c, or an error if ctx or the node ends first.
func receive[T any](ctx context.Context, n *Node, c <-chan T) (v T, err error) {
	select {
	case v = <-c:
		return v, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.ctx.Done():
		err = n.stoppedErr()
	}
	// A reply that arrived at the same time is preferred: it tells the caller the outcome.
	select {
	case v = <-c:
		return v, nil
	default:
		return v, err
	}
}

// Alive returns nil as soon as the event loop has responded.
func (n *Node) Alive(ctx context.Context) error {
	_, err := onLoop(ctx, n, func() struct{} { return struct{}{} })
	return err
}
