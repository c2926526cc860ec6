package node

import (
	"context"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/timeline"
)

// tracer records the times of writes and reads for traces. Its methods do nothing if timeline is nil.
type tracer struct{ timeline *timeline.Timeline }

// request returns the timing record for the proposal or read in ctx, or nil if the call is not traced.
func (tr *tracer) request(ctx context.Context) *timeline.Request {
	if tr.timeline == nil {
		return nil
	}
	return timeline.RequestFrom(ctx)
}

func (tr *tracer) recordWrites(jobs []member.AppendJob, start time.Time) {
	if t := tr.timeline; t != nil {
		for _, j := range jobs {
			recordStep(&t.Writes, j.Append.Entries, start)
		}
	}
}

func (tr *tracer) recordCommit(j member.ApplyJob) {
	if t := tr.timeline; t != nil && j.Apply != nil {
		recordStep(&t.Commits, j.Apply.Entries, time.Now())
	}
}

func (tr *tracer) recordApplies(jobs []member.ApplyJob, start time.Time) {
	if t := tr.timeline; t != nil {
		for _, j := range jobs {
			if j.Apply != nil {
				recordStep(&t.Applies, j.Apply.Entries, start)
			}
		}
	}
}

func recordStep(steps *timeline.Steps, entries []*raftpb.Entry, start time.Time) {
	if len(entries) > 0 {
		steps.Add(timeline.Step{First: entries[0].GetIndex(), Last: entries[len(entries)-1].GetIndex(), Start: start, End: time.Now()})
	}
}

// recordConfirmedReads records when traced reads begin to wait for the state machine. It
// is called on the event loop.
func (tr *tracer) recordConfirmedReads(m *member.Member, reading map[uint64]*read) {
	if tr.timeline == nil || len(reading) == 0 {
		return
	}
	m.ConfirmedReads(func(token, index uint64) {
		if r := reading[token]; r != nil && r.traced != nil && r.traced.Confirmed.Load() == nil {
			r.traced.Index.Store(index)
			r.traced.Confirmed.Store(new(time.Now()))
		}
	})
}
