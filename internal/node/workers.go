package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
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
			start := n.stepStart()
			written, err := w.RunBatch(jobs)
			n.writing.stop()
			if err != nil {
				n.fail(err)
				return
			}
			n.recordWrites(jobs[:written], start)
			n.in.put(func(in *inputs) { in.appended = append(in.appended, jobs[:written]...) })
			jobs = jobs[written:]
		}
	}
}

// restore makes the applier replace the state of the state machine with a snapshot, and waits
// for it. The appender may wait for the applier, because the applier never waits for the
// appender.
func (n *Node) restore(img *snapshot.Snapshot) error {
	done := make(chan struct{})
	n.applies.put(member.ApplyJob{Restore: img, Restored: func() { close(done) }})
	_, err := receive(context.Background(), n, done)
	return err
}

// applier calls the state machine until the node ends.
func (n *Node) applier(a *member.Applier) {
	n.callbacks.applier = goroutineID()
	defer func() {
		for _, w := range a.Unfinished() {
			if w != nil {
				w.Finish(nil, ErrUnknownOutcome)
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
				n.fail(err)
				return
			}
			jobs = jobs[finished:]
		}
	}
	n.hashAtStop(a.Through())
}

// applyBatch carries out jobs from the front of the slice, and returns how many it has finished.
func (n *Node) applyBatch(a *member.Applier, jobs []member.ApplyJob) (finished int, err error) {
	if jobs[0].Restore != nil {
		n.endCapture()
	}
	a.MaxCommands = n.backlog.batchLimit()
	start := time.Now()
	finished, done, err := a.RunBatch(jobs)
	if err != nil {
		return 0, err
	}
	batch := a.LastBatch()
	if batch.Applied > 0 {
		n.backlog.measure(batch.Applied, time.Since(start), n.backlog.overloaded())
		n.replay.unhashed = true
	}
	if err := n.checkReplay(a, jobs[0]); err != nil {
		return 0, err
	}
	n.backlog.queued.Add(-int64(batch.Commands))
	n.admitWaiting()
	n.recordApplies(jobs[:finished], start)
	n.in.put(func(in *inputs) { in.completed = append(in.completed, done...) })
	if batch.HashPoint {
		err = n.hashState(a.Through())
	}
	return finished, err
}
