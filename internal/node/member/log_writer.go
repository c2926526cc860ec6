package member

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// AppendJob is one job of the log [Writer]: it appends to the log, compacts it, or starts a new segment.
type AppendJob struct {
	Append   replica.Append
	Received *snapshot.Snapshot // the snapshot to restore, if the Append contains one
	Compact  uint64             // if not 0, remove the entries up to this index
	Rotate   bool               // start a new segment
}

func (j *AppendJob) appends() bool { return j.Compact == 0 && !j.Rotate }

// appendQueue passes the replica's writes to the [Writer], and reports their completion to the replica.
type appendQueue struct {
	*shared
	snapshots *Snapshots

	writing int               // number of unfinished appends
	commit  *raftpb.HardState // not written yet, because only its commit index is new
}

// start queues an Append for the log writer. If the Append has nothing to write
// and no earlier write is pending, start completes it immediately and returns
// true.
//
// A new commit index alone is not written. It is not needed after a crash, and is written
// together with the next other data.
func (q *appendQueue) start(a replica.Append) (done bool) {
	if len(a.Entries) > 0 || a.Snapshot != nil || a.Sync {
		// If an earlier call has put off writing a new commit index, write it now. Do so even if the job only asks for
		// a sync, which is how the commit of a configuration change is made durable.
		if a.HardState == nil {
			a.HardState = q.commit
		}
		q.commit = nil
	} else if a.HardState != nil {
		// Raft asks for a sync whenever the term or the vote changes, so this hard state has only a new commit index.
		q.commit, a.HardState = a.HardState, nil
	}
	// An empty Append may still acknowledge entries that an earlier job is writing. It must not overtake that job.
	if q.writing == 0 && a.HardState == nil && !a.Sync {
		for _, o := range a.Durable {
			q.runtime.Send(o.To, o.Batch)
		}
		if err := q.rep.Appended(a); err != nil {
			q.fail(err)
		}
		return true
	}
	j := AppendJob{Append: a}
	q.snapshots.countLogged(a.Entries)
	if a.Snapshot != nil {
		j.Received = q.snapshots.beginInstall(a.Snapshot.GetMetadata().GetIndex())
	}
	q.writing++
	q.runtime.Append(j)
	return false
}

// Appended must be called for each finished AppendJob, in order.
func (m *Member) Appended(j AppendJob) { m.appends.finish(j) }

// finish implements [Member.Appended].
func (q *appendQueue) finish(j AppendJob) {
	if q.failed {
		return
	}
	if !j.appends() {
		q.snapshots.logMaintained(j)
		return
	}
	q.writing--
	if err := q.rep.Appended(j.Append); err != nil {
		q.fail(err)
		return
	}
	// A member that has lost the end of its log is restricted in how it votes. Lift the restriction once the log on
	// disk is complete again.
	if q.rep.InDoubt() && q.disk.Log.Doubt() == (raftlog.Doubt{}) {
		q.rep.SetDoubt(replica.Doubt{})
	}
	if j.Received != nil {
		q.snapshots.installed()
	}
}

// Writer writes the log. It must be used by one goroutine only.
type Writer struct {
	Log *raftlog.Log
	// Restore makes the applier restore the state machine from a snapshot, after it has
	// finished the jobs that are already queued. Restore returns when that is done.
	Restore func(*snapshot.Snapshot) error
	Send    func(cluster.NodeID, *wire.Batch)
}

// RunBatch runs the longest prefix of jobs that can share one write and one sync, and returns its length. It also sends
// the messages that were waiting for that write. The caller passes each finished job to [Member.Appended]. After an
// error the member must stop.
func (w *Writer) RunBatch(jobs []AppendJob) (int, error) {
	if jobs[0].Rotate {
		return 1, w.Log.Rotate()
	}
	if through := jobs[0].Compact; through > 0 {
		if err := w.Log.Compact(through); err != nil {
			return 0, fmt.Errorf("compact the log: %w", err)
		}
		return 1, nil
	}
	n := 0
	var batches []raftlog.Batch
	for n < len(jobs) && jobs[n].appends() {
		if b := logBatch(jobs[n].Append); b.Reset != nil || b.HardState != nil || len(b.Entries) > 0 || b.Sync {
			batches = append(batches, b)
		}
		n++
		if jobs[n-1].Received != nil {
			break // the next jobs have to wait until the state machine is restored
		}
	}
	if len(batches) > 0 {
		if err := w.Log.Append(batches); err != nil {
			return 0, fmt.Errorf("write the log: %w", err)
		}
	}
	// A log that has lost acknowledged entries is marked as incomplete. Clear the mark only now that the missing
	// entries are synced. Otherwise a crash could leave an incomplete log without the mark.
	if slices.ContainsFunc(jobs[:n], func(j AppendJob) bool { return j.Append.EndDoubt }) {
		if err := w.Log.EndDoubt(); err != nil {
			return 0, fmt.Errorf("write the log: %w", err)
		}
	}
	// Restore the state machine only after resetting the log, so that it is never ahead of the log. After a crash in
	// between, finishInstall completes the restore from the same snapshot.
	if last := jobs[n-1]; last.Received != nil {
		if err := w.Restore(last.Received); err != nil {
			return 0, err
		}
	}
	// Send votes and acknowledgements only after the write has succeeded, because the receiver takes them to be
	// durable.
	for _, j := range jobs[:n] {
		for _, o := range j.Append.Durable {
			w.Send(o.To, o.Batch)
		}
	}
	return n, nil
}

func logBatch(a replica.Append) raftlog.Batch {
	b := raftlog.Batch{Entries: a.Entries, HardState: a.HardState, Sync: a.Sync}
	if a.Snapshot != nil {
		meta := a.Snapshot.GetMetadata()
		b.Reset = &raftlog.Mark{Index: meta.GetIndex(), Term: meta.GetTerm()}
	}
	return b
}
