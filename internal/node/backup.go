package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// writeGrace is how long a cancelled backup waits for a Write in flight.
const writeGrace = 250 * time.Millisecond

// confirmTimeout is how long a forced backup waits for a read index while the member knows a leader.
const confirmTimeout = 5 * time.Second

// Backup writes to w a snapshot of everything committed before the call, and returns a description of the file; see
// muster.Node.Backup. With force, it is muster.Node.ForceBackup.
func (n *Node) Backup(ctx context.Context, w io.Writer, force bool) (*snapshot.Saved, error) {
	if n.callbacks.inApplier() {
		return nil, live.ErrInApplier
	}
	index, doubt, err := n.backupIndex(ctx, force)
	if err != nil {
		return nil, err
	}
	saved := &snapshot.Saved{Note: snapshot.Note{Doubt: doubt, Safeguards: new(n.Safeguards())}}
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	snap, err := n.intactSnapshot(running, index)
	if err == nil {
		saved.Meta = snap.Meta
		saved.Size, err = snap.Save(&contextWriter{running, w}, saved.Note)
	}
	switch {
	case err == nil:
		return saved, nil
	case ctx.Err() != nil:
		err = ctx.Err()
	case n.ctx.Err() != nil:
		err = n.live.StoppedErr()
	default:
		n.scrubber.SuspectSnapshot(err)
	}
	return nil, fmt.Errorf("back up the state at index %d: %w", index, err)
}

// backupIndex returns the log index that a backup must contain. With force, it also returns what the backup may lack.
// Without force, any such doubt is an error.
func (n *Node) backupIndex(ctx context.Context, force bool) (index uint64, doubt []string, err error) {
	if _, err := n.backupDoubt(force); err != nil {
		return 0, nil, err
	}
	// Without a read index, a member that is cut off would back up a state that lacks acknowledged commands. A member
	// that has halted never gets one.
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	if force {
		defer time.AfterFunc(confirmTimeout, cancel).Stop()
	}
	go func() {
		_ = n.live.Wait(reading, func(v *member.View) bool { return diagnose.Halted(v.Why) || force && !live.HasLeader(v) })
		cancel()
	}()
	index, readErr := n.ReadIndex(reading)
	if doubt, err = n.backupDoubt(force); err != nil || readErr == nil || !force {
		return index, doubt, cmp.Or(err, readErr)
	}
	if !n.live.View().InCluster() {
		return 0, nil, live.ErrNotMember
	}
	held, err := onLoop(ctx, n, n.m.Recovered)
	index, doubt = n.live.Committed.Load(), append(doubt, diagnose.Unconfirmed)
	if index < held.Last {
		doubt = append(doubt, "the last entries of the member's log, which it didn't know to be committed")
	}
	return index, doubt, err
}

// backupDoubt returns what a backup would lack even with a read index. Without force, it returns a refusal instead.
func (n *Node) backupDoubt(force bool) ([]string, error) {
	why := n.Why()
	if n.CheckState() != nil {
		why = append(why, event.Reason{Code: reasoncode.StateDiffers})
	}
	code, doubt := diagnose.Doubt(n.Status(), why)
	if force || len(doubt) == 0 {
		return doubt, nil
	}
	return nil, n.cfg.RefusedError(code, "a snapshot of this member would be doubtful (missing: "+strings.Join(doubt, "; ")+
		"). To save it all the same, call Node.ForceBackup or run `muster snapshot save FILE --allow-doubtful`")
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
	if d, ok := c.w.(interface{ SetWriteDeadline(time.Time) error }); !receiveWithin(done, writeGrace) && ok {
		if d.SetWriteDeadline(time.Now()) == nil {
			receiveWithin(done, writeGrace)
		}
	}
	return 0, c.ctx.Err()
}

// Safeguards returns what a cluster that is restored from this one must keep, as of the applied index.
func (n *Node) Safeguards() cluster.Safeguards {
	v := n.live.View()
	s := v.Safeguards
	s.Cluster = v.Status.Cluster
	s.Policy.LeaderZones, s.Policy.VoterZones = slices.Clone(s.Policy.LeaderZones), slices.Clone(s.Policy.VoterZones)
	if n.cfg.Keyring != nil && v.InCluster() {
		s.Keyring = n.cfg.Keyring.Export(&v.Membership)
	}
	return s
}
