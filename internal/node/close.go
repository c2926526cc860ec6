package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/units"
)

// closeLimits is how long closing may take before it counts as stalled, in multiples of stallLimit. It is generous,
// because the state machine may have a lot of work to finish.
const closeLimits = 30

// writeLimits is how long a closing node waits for log writes, as a multiple of stallLimit. It covers three slow syncs
// (one for a pending write, two to close the log), plus a margin.
const writeLimits = 4

// end waits until the node has to stop. It then closes everything, emits the Stopped event and
// ends n.ended.
func (n *Node) end() {
	<-n.ctx.Done()
	cause := context.Cause(n.ctx)
	// Closing gets a goroutine of its own, because a stalled disk can block it for ever.
	closed := make(chan error, 1)
	go n.live.RunOwned(func() { closed <- n.closeAll(cause) })
	err := n.awaitClosed(closed)
	if !errors.Is(cause, live.ErrClosed) {
		err = cause // errors of closing may be consequences of cause
	}
	if recorded := n.stopErr.Load(); recorded != nil {
		err = *recorded
	}
	// Store the error first: a program calls Err as soon as it sees the Stopped event, or Done is closed.
	n.err.Store(&err)
	defer n.setEnded()
	if errors.Is(cause, errReplaced) {
		return
	}
	e := event.Stopped{Err: errorText(err)}
	level := slog.LevelInfo
	if err != nil && !errors.Is(err, member.ErrRemoved) {
		level = slog.LevelWarn
	}
	n.log.Log(context.Background(), level, e.Text(), "event", e.Kind())
	// Calls of OnEvent must not overlap, so the last event is dropped if an earlier call is still blocked.
	if n.cfg.OnEvent != nil && !n.callbacks.delivering.Load() {
		n.cfg.OnEvent(e)
	}
}

// awaitClosed returns the result of closeAll, or ErrStalled if the disk has stalled.
func (n *Node) awaitClosed(closed <-chan error) error {
	ticker := time.NewTicker(n.cfg.Heartbeat)
	defer ticker.Stop()
	limit, began := n.stallLimit(), time.Now()
	for {
		select {
		case err := <-closed:
			return err
		case <-ticker.C:
		}
		took := time.Since(began)
		if writing := n.writing.elapsed(); took >= limit && writing >= writeLimits*limit {
			return fmt.Errorf("%w: a write to the log has not finished for %s",
				live.ErrStalled, units.Span(writing.Milliseconds()))
		}
		switch span := units.Span(took.Milliseconds()); {
		case took < closeLimits*limit:
		case n.callbacks.answering.Load() > 0:
			return fmt.Errorf("closing has not finished for %s, because Config.Answer does not return when its context ends", span)
		case n.callbacks.delivering.Load():
			return fmt.Errorf("closing has not finished for %s, because Config.OnEvent has not returned", span)
		case n.callbacks.applying.Load():
			return fmt.Errorf("the state machine has not returned for %s: it is blocked, or %w", span, live.ErrStalled)
		default:
			return fmt.Errorf("%w: closing has not finished for %s", live.ErrStalled, span)
		}
	}
}

// failRequests fails all proposals and reads with ErrStopped. left holds the requests that never reached the event
// loop.
func (n *Node) failRequests(left inputs) {
	stopped := n.live.StoppedErr()
	// Wait for the event loop to end. It owns n.reading, and could otherwise add proposals after the drain below, which
	// nobody would finish.
	<-n.loopEnded
	// These commands never reached Raft, so they will certainly not be applied.
	for _, p := range left.proposals {
		p.refuse(stopped)
	}
	for _, r := range left.reads {
		r.finish(0, stopped)
	}
	for _, r := range n.reading {
		r.finish(0, stopped)
	}
	// The outcome of these commands is unknown: they may be in a log, and others can commit them without this node.
	n.waiters.drain(fmt.Errorf("%w: %w", live.ErrUnknownOutcome, stopped))
}

// closeAll fails the remaining requests, waits until all goroutines have ended, and
// closes all files.
func (n *Node) closeAll(cause error) error {
	// Close the inbox first. Each request is then refused by the inbox, returned here, or known to the event loop.
	left := n.in.close()
	n.live.Go(func() { n.failRequests(left) }) // at once, because a callback may wait for a request
	_ = n.tr.Close()                           // ends all calls of the handler
	// Wait for all goroutines before closing any file: the log writer, the applier and the scrubber still use them.
	n.live.Join()
	n.m.Close()
	// An idle node is only a placeholder during a repair of the data directory. It must not close the files, which
	// belong to the repair or to the node that starts afterward.
	if n.idle {
		return nil
	}
	if !errors.Is(cause, live.ErrClosed) {
		n.stopErr.Store(new(n.scrubber.RecordStop(cause)))
	}
	disk := n.cfg.Disk
	errs := []error{disk.Machine.Close(), n.hashes.Close()}
	n.writing.start()
	// Save the commit index only on a clean close. It merely speeds up the next start, and after a failure the log
	// itself may be broken.
	if hs := n.m.UnsavedHardState(); hs != nil && errors.Is(cause, live.ErrClosed) {
		errs = append(errs, disk.Log.Append([]raftlog.Batch{{HardState: hs}}))
	}
	logErr := disk.Log.Close()
	errs = append(errs, logErr)
	// Record where the log ends, but only if the log was synced and closed without an error. A later repair of the data
	// directory relies on that position.
	if logErr == nil {
		n.saveLogEnd(cause)
	}
	n.writing.stop()
	errs = append(errs, n.cfg.Dir.Close())      // last, because its lock protects the other files
	errs = slices.DeleteFunc(errs, fsys.IsFull) // data that a full disk did not take was never acknowledged
	return errors.Join(errs...)
}

// BeginClose stops the node like Close, but doesn't wait.
func (n *Node) BeginClose() {
	if n.callbacks.inApplier() {
		n.hashes.NoteClosedByMachine()
	}
	n.live.Stop(live.ErrClosed)
}

// Close stops the node. It returns when all goroutines have ended and all files are synced and
// closed, or with ErrStalled if the disk has stalled. If the node has already stopped because
// of an error, Close returns nil; see Err.
func (n *Node) Close() error {
	n.BeginClose()
	<-n.Done()
	if n.live.Closed() {
		return n.Err()
	}
	return nil
}

// saveLogEnd records the log's final position and the membership in the repairs file, after the log is closed. The next
// start can use them, along with the state machine, to rebuild a damaged log or snapshot. The cause parameter is the
// reason for the shutdown.
func (n *Node) saveLogEnd(cause error) {
	meta, log := n.m.AppliedMeta(), n.cfg.Disk.Log
	// Don't record the end of a log that may have lost acknowledged entries: the next start would take that log for
	// complete.
	if meta == nil || errors.Is(cause, member.ErrLogIncomplete) || log.Doubt() != (raftlog.Doubt{}) {
		return
	}
	newest, err := raftlog.NewestSegment(n.cfg.Dir.FS(), n.cfg.Dir.LogPath())
	if err != nil {
		return
	}
	hard := log.HardState()
	_ = n.cfg.Repairs.Update(func(r *datadir.DamageRecord) { // without the record, the stop is like a crash
		r.Membership = meta
		r.Stop = &datadir.DamageStop{
			Self:      n.cfg.Self.NodeID,
			Segment:   max(newest, r.Segment),
			LastIndex: log.LastIndex(),
			Term:      hard.GetTerm(),
			Vote:      hard.GetVote(),
		}
	})
}
