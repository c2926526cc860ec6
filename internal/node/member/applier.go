package member

import (
	"cmp"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

// ApplyJob is one job of the [Applier], which drives the state machine. Exactly one of Begin, Apply, Checkpoint and
// Restore is set.
type ApplyJob struct {
	Begin      *Start // the node has become a member
	Apply      *replica.Apply
	Checkpoint bool
	Restore    *snapshot.Snapshot
	Restored   func() // called when Restore is done
}

// Start holds the log indexes at which an applier begins.
type Start struct {
	Opened  uint64 // the state machine contains the entries up to this index, which are skipped
	Through uint64 // the newest snapshot contains the entries up to this index, which the applier doesn't get
}

// Completion is the result of a job of the [Applier]: a batch of applied entries, or an attempt to take a snapshot.
type Completion struct {
	Apply *replica.Apply
	draft *snapshot.Draft
	wait  func() error // waits until the state machine has written the draft
	index uint64       // of the snapshot
	err   error        // why no snapshot could be taken; it is tried again
}

// Waiter is a caller on this node that waits for the result of a command.
type Waiter interface {
	Finish(statemachine.Result, error)
}

// Applier drives the state machine. It must be used by one goroutine only.
type Applier struct {
	Self       cluster.NodeID
	Machine    statemachine.Machine
	Snapshots  *snapshot.Store
	TakeWaiter func(seq uint64) Waiter // returns and forgets the caller that waits for this member's command, or nil

	// Capture, if set, replaces Machine.Checkpoint. It makes a point-in-time copy of the state and begins to write it
	// to dir; wait returns the result of the write. Capture may return [ErrCaptureBusy].
	Capture func(dir string) (wait func() error, err error)

	// MaxCommands, if not 0, is the number of commands at which a batch ends. An entry is never split.
	MaxCommands int

	// CheckAt is the log index at which the caller will verify the state machine, or 0. The applier ends a batch at
	// that index, and takes no snapshot before the check: if the state turns out to be wrong, the uncompacted log is
	// needed to rebuild it.
	CheckAt uint64

	begun   int // entries of the first job that earlier batches have applied
	last    Batch
	opened  uint64 // the state machine contained the entries up to this index when it was opened or restored
	through uint64 // index of the last entry that the applier got

	// Reused for each batch.
	entries []statemachine.Entry
	waiters []Waiter // for each entry, or nil
	done    []Completion
}

// Batch describes what a call of [Applier.RunBatch] has done.
type Batch struct {
	Commands  int  // number of commands in the batch
	Applied   int  // number of them that the state machine applied; the others were already in its state
	HashPoint bool // the batch ended with a [wire.HashPoint], and the state machine is at that index
}

// IsHashPoint reports whether e is a [wire.HashPoint], an entry at which all members hash their state.
func IsHashPoint(e *raftpb.Entry) bool {
	return e.GetType() == raftpb.EntryNormal && string(e.GetData()) == wire.HashPoint
}

// ErrCaptureBusy means that no snapshot can begin yet, because an earlier point-in-time copy of the state is still in
// use, or occupies the disk space that the snapshot needs.
var ErrCaptureBusy = errors.New("the state is already captured")

// maxApply is a soft limit on the number of commands passed to the state machine in one call.
const maxApply = 4096

// RunBatch runs as many jobs from the front of the slice as fit in one batch. It returns the number of jobs finished,
// and the results to pass to [Member.Completed]. The number is 0 if only part of the first job fit. The results are
// valid until the next call. After an error the member must stop; see Unfinished.
func (a *Applier) RunBatch(jobs []ApplyJob) (n int, done []Completion, err error) {
	a.last = Batch{}
	switch j := jobs[0]; {
	case j.Begin != nil:
		a.opened, a.through = j.Begin.Opened, j.Begin.Through
		return 1, nil, nil
	case j.Restore != nil:
		return 1, nil, a.restore(j)
	case j.Checkpoint:
		c, err := a.checkpoint()
		return 1, []Completion{c}, err
	}
	clear(a.done)
	a.entries, a.waiters, a.done = a.entries[:0], a.waiters[:0], a.done[:0]
	limit := min(cmp.Or(a.MaxCommands, maxApply), maxApply)
	// End a batch only between entries, because the state machine stores only an index: after a crash, half an entry
	// could be neither skipped nor repeated. Also end it at an entry that tells all members to hash their state.
	for n < len(jobs) && jobs[n].Apply != nil && len(a.entries) < limit && !a.last.HashPoint {
		job := jobs[n].Apply
		if err := a.add(job.Entries[a.begun]); err != nil {
			return 0, nil, err
		}
		if a.begun++; a.begun == len(job.Entries) {
			a.done, a.begun = append(a.done, Completion{Apply: job}), 0
			n++
		}
		if a.through == a.CheckAt {
			break
		}
	}
	a.last.Applied = len(a.entries)
	return n, a.done, a.apply()
}

// LastBatch describes the last call of RunBatch.
func (a *Applier) LastBatch() Batch { return a.last }

// Through returns the index of the last entry passed to the applier. During a call of TakeWaiter, this is the entry
// that contains the command.
func (a *Applier) Through() uint64 { return a.through }

// Unfinished returns the callers that are still waiting for results after a batch has failed.
func (a *Applier) Unfinished() []Waiter { return a.waiters }

func (a *Applier) add(e *raftpb.Entry) error {
	a.through = e.GetIndex()
	// Ignore a replayed hash point if the state machine is already past it. Hashing the newer state would cause a false
	// mismatch with the other members.
	a.last.HashPoint = IsHashPoint(e) && e.GetIndex() >= a.opened
	// After a restart, raft replays the log from the snapshot to rebuild the membership. Skip the commands that the
	// state machine has already applied.
	skip := e.GetIndex() <= a.opened
	err := EachCommand(e, func(id wire.RequestID, cmd []byte) {
		a.last.Commands++
		var w Waiter
		if id.Origin == a.Self {
			w = a.TakeWaiter(id.Seq)
		}
		if skip {
			return
		}
		a.entries = append(a.entries, statemachine.Entry{Index: e.GetIndex(), Term: e.GetTerm(), Command: cmd, Wanted: w != nil})
		a.waiters = append(a.waiters, w)
	})
	if err != nil {
		return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
	}
	return nil
}

func (a *Applier) apply() error {
	// Skip a batch that the state machine had already applied before the restart. Calling Apply would set its stored
	// index back, while its data would still include the later entries.
	if a.through <= a.opened {
		return nil
	}
	results, err := a.Machine.Apply(a.through, a.entries)
	if err != nil {
		// A committed command can't be skipped: the other members apply it. The only safe response is to stop.
		return fmt.Errorf("state machine: apply through index %d: %w", a.through, err)
	}
	if len(results) != len(a.entries) {
		return fmt.Errorf("state machine: %d results for %d entries", len(results), len(a.entries))
	}
	// Return the results even if the state machine has not synced. The commands are in the logs of a quorum, and are
	// replayed after a crash.
	for i, w := range a.waiters {
		if w != nil {
			w.Finish(results[i], nil)
		}
	}
	clear(a.entries)
	clear(a.waiters)
	return nil
}

// checkpoint takes a snapshot. The state machine and the membership must be at the
// same index. So after a restart, checkpoint fails until the log has been replayed up
// to the state machine's index.
func (a *Applier) checkpoint() (Completion, error) {
	c := Completion{index: a.through}
	if a.through < a.opened {
		c.err = errors.New("the log has not been replayed since the restart")
		return c, nil
	}
	if a.CheckAt != 0 {
		c.err = ErrCaptureBusy // the member tries again at the next tick
		return c, nil
	}
	if c.draft, c.err = a.Snapshots.Draft(); c.err != nil {
		return c, nil
	}
	var err error
	if a.Capture != nil {
		c.wait, err = a.Capture(c.draft.Dir())
	} else {
		c.wait, err = func() error { return nil }, a.Machine.Checkpoint(c.draft.Dir())
	}
	if err != nil {
		c.draft.Abort()
		c.err = checkpointError(c.index, err)
		if !canRetryCheckpoint(err) {
			return c, c.err
		}
	}
	return c, nil
}

func checkpointError(index uint64, err error) error {
	return fmt.Errorf("state machine: checkpoint at index %d: %w", index, err)
}

// canRetryCheckpoint reports whether the member may keep running, and try again later, after the state machine has
// failed to write a snapshot with err.
func canRetryCheckpoint(err error) bool {
	return fsys.IsFull(err) || errors.Is(err, ErrCaptureBusy) || errors.Is(err, statemachine.ErrUnsavable)
}

func (a *Applier) restore(j ApplyJob) error {
	if j.Restore.Index > GenesisIndex { // the first snapshot of a cluster has no files, and the machine is still empty
		if err := a.Machine.Restore(j.Restore.Dir(), j.Restore.Index); err != nil {
			return fmt.Errorf("state machine: restore the snapshot at index %d: %w", j.Restore.Index, err)
		}
	}
	a.through = j.Restore.Index
	a.opened = max(a.opened, a.through)
	j.Restored()
	return nil
}
