package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// writeGrace is how long a cancelled backup waits for a Write in flight.
const writeGrace = 250 * time.Millisecond

// Backup writes to w a snapshot of everything committed before the call. It returns the snapshot's metadata and size in
// bytes; see muster.Node.Backup.
func (n *Node) Backup(ctx context.Context, w io.Writer) (meta snapshot.Meta, size int64, err error) {
	if n.callbacks.inApplier() {
		return meta, 0, live.ErrInApplier
	}
	index, err := n.backupIndex(ctx)
	if err != nil {
		return meta, 0, err
	}
	if err := n.cfg.Guard.Check(n.cfg.Self.NodeID); err != nil {
		return meta, 0, n.cfg.RefusedError(event.CodeStateDiffers, err.Error()+"; back up another member. "+
			"To keep this member's state instead, call Node.TakeSnapshot, stop all members, and "+reformHere+"its data directory")
	}
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	snap, err := n.intactSnapshot(running, index)
	if err == nil {
		size, err = snap.Save(&contextWriter{running, w})
	}
	switch {
	case err == nil:
		return snap.Meta, size, nil
	case ctx.Err() != nil:
		err = ctx.Err()
	case n.ctx.Err() != nil:
		err = n.live.StoppedErr()
	default:
		n.scrubber.SuspectSnapshot(err)
	}
	return meta, 0, fmt.Errorf("back up the state at index %d: %w", index, err)
}

// reformHere is the advice for keeping the state of a member that can't write a backup.
const reformHere = "call muster.ForceNew or run `muster recover force-new` on "

// backupIndex returns the log index that a backup must contain. A member that has halted never gets a read index, so
// backupIndex doesn't wait for one.
func (n *Node) backupIndex(ctx context.Context) (uint64, error) {
	halted := func(v *member.View) bool { return diagnose.Halted(v.Why) }
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_ = n.live.Wait(reading, halted)
		cancel()
	}()
	// Without a read index, a member that is cut off would back up a state that lacks acknowledged commands.
	index, err := n.ReadIndex(reading)
	v := n.live.View()
	if err == nil || ctx.Err() != nil || !halted(v) {
		return index, err
	}
	code, cause := event.CodeConflictLogsDiffer, "the cluster has stopped, because the logs of its members differ"
	if v.Duplicate != nil { // a duplicate cluster commits nothing more, so this log is complete
		if held, err := onLoop(ctx, n, n.m.Recovered); err != nil || n.live.Committed.Load() >= held.Last {
			return held.Last, err
		}
		code, cause = event.CodeConflictFoundedAgain, "this member of a duplicate cluster can't tell whether its last commands were committed"
	}
	return 0, n.cfg.RefusedError(code, cause+". To save this member's state, stop it, "+reformHere+
		"a copy of its data directory, and start the program on that copy where it reaches no other member")
}

// intactSnapshot returns a verified snapshot with at least the given index, which is kept until
// ctx ends. If the current snapshot is damaged, it waits for the one that replaces it.
func (n *Node) intactSnapshot(ctx context.Context, index uint64) (*snapshot.Snapshot, error) {
	for {
		verified := make(chan error, 1)
		snap, err := n.awaitSnapshot(ctx, index, func(snap *snapshot.Snapshot, release func()) {
			context.AfterFunc(ctx, release)
			// Verify calls the state machine, so Close must wait for it.
			n.live.Go(func() { verified <- n.cfg.Disk.Snapshots.Verify(snap, snapshot.Until(ctx)) })
		})
		if err != nil {
			return nil, err
		}
		fault, err := live.Receive(ctx, n.live, verified)
		if err = cmp.Or(err, fault); !n.scrubber.SuspectSnapshot(err) {
			return snap, err
		}
		// The scrubber is now replacing the damaged snapshot. Wait for the replacement, which has a higher index.
		index = snap.Index + 1
	}
}

// contextWriter is a writer whose Write returns when ctx ends, even if w blocks. After an error
// the caller must not write again, nor reuse the slice that it has passed.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c *contextWriter) Write(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	var n int
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		if n, err = c.w.Write(p); err == nil && n < len(p) {
			err = io.ErrShortWrite
		}
	}()
	select {
	case <-done:
		return n, err
	case <-c.ctx.Done():
	}
	// Wait briefly for the pending Write, and then interrupt it with a deadline if possible. The caller may use w as
	// soon as Backup returns.
	if d, ok := c.w.(interface{ SetWriteDeadline(time.Time) error }); !closedWithin(done, writeGrace) && ok {
		if d.SetWriteDeadline(time.Now()) == nil {
			closedWithin(done, writeGrace)
		}
	}
	return 0, c.ctx.Err()
}

// closedWithin waits until c is closed or the timeout has passed, and reports whether c is closed.
func closedWithin(c <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(timeout):
		return false
	}
}
