package node

import (
	"context"
	"fmt"
	goruntime "runtime"
	"time"

	"github.com/musterhq/muster/internal/node/live"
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
			if len(n.reading)+n.waiters.count() > 1 && !n.backlog.sharing.Load() {
				// Yield, so that more callers can add their requests and share one round of messages. Go would
				// otherwise run this loop right after the first caller has woken it. Under overload the loop doesn't
				// yield, because it would then wait behind many request handlers at each step of a write.
				goruntime.Gosched()
			}
		}
		in := n.in.take()
		// Queued functions run before the proposals and reads of the same batch, so a cancellation can overtake its
		// request. cancelProposal and cancelRead then mark the request as cancelled.
		for _, f := range in.funcs {
			f()
		}
		n.noteContact(in.batches, ticked)
		n.step(in)
		if ticked {
			n.ticked.start()
			n.m.Tick()
			n.m.MeasureLag(time.Since(n.lag.start))
		}
		n.propose(in.proposals)
		n.read(in.reads)
		n.in.recycle(in)
		n.m.Drive()
		// The next three calls read committed entries from n.preview, so they must follow Drive, which updates it.
		// Before Drive, n.preview may still hold an entry that a new leader has overwritten, and the calls would
		// mistake that entry for the committed one.
		n.preview.advanceCommit(n.m.HeldSnapshot())
		n.finishCommits()
		n.preview.commitKeyrings()
		n.tracer.recordConfirmedReads(n.m, n.reading)
		n.lag.publish(n.m.Completeness())
		if ticked {
			n.m.AfterTick()
			n.reportSilence()
			n.backlog.tick(n.cfg.Heartbeat)
			n.callbacks.checkApplier()
		}
	}
}

// recoverLogPanic stops the node if raft panics because it can't read the log. Any other panic is a bug, and is not
// recovered.
func (n *Node) recoverLogPanic() {
	if n.m.LogError() == nil {
		return
	}
	if recover() != nil {
		n.live.Stop(fmt.Errorf("read the log: %w", n.m.LogError()))
	}
}

// step feeds the member its inputs: finished log writes, finished apply jobs and incoming messages.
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
	// The buffer keeps the event loop from blocking if the caller has given up.
	out := make(chan T, 1)
	if !n.call(func() { out <- work() }) {
		return none, n.live.StoppedErr()
	}
	return live.Receive(ctx, n.live, out)
}

// Alive returns nil as soon as the event loop has responded.
func (n *Node) Alive(ctx context.Context) error {
	_, err := onLoop(ctx, n, func() struct{} { return struct{}{} })
	return err
}
