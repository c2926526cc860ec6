package node

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storehooks"
)

// appender writes the log until the node ends. It writes all waiting jobs together, with one
// sync if possible.
func (n *Node) appender() {
	w := member.Writer{Log: n.cfg.Disk.Log, Restore: n.restore, Send: n.tr.Send}
	for {
		jobs := n.appends.take(n.ctx.Done())
		if jobs == nil {
			return
		}
		for len(jobs) > 0 {
			n.writing.start()
			start := time.Now()
			written, err := w.RunBatch(jobs)
			n.writing.stop()
			// Stop the node instead of retrying. The kernel may have dropped the data, and a second sync could falsely
			// report success.
			if err != nil {
				n.live.Stop(err)
				return
			}
			n.reserve.appended(jobs[:written])
			n.backlog.synced(jobs[:written], time.Since(start))
			n.tracer.recordWrites(jobs[:written], start)
			// Report the jobs only after the write, and in order. Raft then counts this member towards the entries'
			// quorum.
			n.in.put(func(in *inputs) { in.appended = append(in.appended, jobs[:written]...) })
			jobs = jobs[written:]
		}
	}
}

// restore makes the applier replace the state of the state machine with a snapshot, and waits
// for it. The appender may wait for the applier, because the applier never waits for the
// appender.
func (n *Node) restore(snap *snapshot.Snapshot) error {
	done := make(chan struct{})
	n.applies.put(member.ApplyJob{Restore: snap, Restored: func() { close(done) }})
	_, err := live.Receive(context.Background(), n.live, done)
	return err
}

// applier runs the queued jobs on the state machine until the node stops.
func (n *Node) applier() {
	a := &member.Applier{Self: n.cfg.Self.NodeID, Machine: n.cfg.Disk.Machine, Snapshots: n.cfg.Disk.Snapshots}
	if n.captures.machine != nil {
		a.Capture = n.captures.checkpoint
	} else if m := storehooks.Copying(a.Machine); m != nil {
		a.Capture = func(dir string) (func() error, error) { return n.captures.copy(m, dir) }
	}
	a.TakeWaiter = func(seq uint64) member.Waiter {
		p := n.waiters.take(seq)
		if p == nil {
			return nil // a nil *proposal would not be a nil Waiter
		}
		if p.traced != nil {
			p.traced.Index.Store(a.Through())
		}
		return p
	}

	// This field needs no lock: other goroutines read it only after they have seen the flag n.callbacks.applying set.
	n.callbacks.applier = live.GoroutineID()
	defer func() {
		// The applier has taken these proposals from n.waiters, so failRequests can't finish them.
		for _, w := range a.Unfinished() {
			if w != nil {
				w.Finish(nil, live.ErrUnknownOutcome)
			}
		}
	}()
	for n.ctx.Err() == nil {
		jobs := n.applies.take(n.ctx.Done())
		for len(jobs) > 0 && n.ctx.Err() == nil { // the next start applies the rest
			n.callbacks.batches.Add(1)
			n.callbacks.applying.Store(true)
			finished, err := n.applyBatch(a, jobs)
			n.callbacks.applying.Store(false)
			if err != nil {
				n.live.Stop(err)
				return
			}
			jobs = jobs[finished:]
		}
	}
	if n.live.Closed() {
		n.callbacks.applying.Store(true)
		n.hashes.AtStop(a.Through())
		n.callbacks.applying.Store(false)
	}
}

// applyBatch carries out jobs from the front of the slice, and returns how many it has finished.
func (n *Node) applyBatch(a *member.Applier, jobs []member.ApplyJob) (finished int, err error) {
	if snap := jobs[0].Restore; snap != nil {
		n.captures.interrupt()
		if err := n.makeRoomToRestore(snap); err != nil {
			return 0, err
		}
	}
	a.MaxCommands = n.backlog.batches.limit
	start := time.Now()
	finished, done, err := a.RunBatch(jobs)
	if err != nil {
		return 0, err
	}
	batch := a.LastBatch()
	if batch.Applied > 0 {
		n.backlog.batches.measure(batch.Applied, time.Since(start))
		n.hashes.NoteApplied()
	}
	if err := n.hashes.CheckReplay(a, jobs[0]); err != nil {
		return 0, err
	}
	n.backlog.queued.Add(-int64(batch.Commands))
	n.tracer.recordApplies(jobs[:finished], start)
	// Report completion only after CheckReplay has verified the state: this advances the applied index and unblocks
	// reads.
	n.in.put(func(in *inputs) { in.completed = append(in.completed, done...) })
	if batch.HashPoint {
		err = n.hashes.AtHashPoint(a.Through())
	}
	return finished, err
}

const (
	// Batches are kept short, because callers and shutdown both wait for the whole batch. A batch is limited to about
	// maxBatchTime, but may always hold minBatch commands.
	maxBatchTime = 500 * time.Millisecond
	minBatch     = 16
)

// batchSize limits how many commands are applied in one batch, based on the duration of the previous batch.
type batchSize struct {
	fixed      time.Duration // an upper bound of the time that every batch needs, as for a sync
	perCommand atomic.Int64  // nanoseconds in the previous batch; any goroutine may read it
	limit      int           // 0 before the first batch
}

// measure records that a batch of at least one command has taken the given time.
func (b *batchSize) measure(commands int, took time.Duration) {
	if commands <= minBatch || took < b.fixed {
		b.fixed = took
	}
	perCommand := max(took/time.Duration(commands), 1)
	b.perCommand.Store(int64(perCommand))
	b.limit = int(min(max(minBatch, (maxBatchTime+b.fixed)/perCommand), math.MaxInt32))
}
