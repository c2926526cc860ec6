package node

import (
	"context"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/timeline"
)

// The methods in this file record times for traces. They do nothing if Config.Timeline is nil.

// tracedRequest returns where the details of a call are recorded, or nil if the call is
// not traced.
func (n *Node) tracedRequest(ctx context.Context) *timeline.Request {
	if n.cfg.Timeline == nil {
		return nil
	}
	return timeline.RequestFrom(ctx)
}

// stepStart returns the start time for recordWrites.
func (n *Node) stepStart() time.Time {
	if n.cfg.Timeline == nil {
		return time.Time{}
	}
	return time.Now()
}

func (n *Node) recordWrites(jobs []member.AppendJob, start time.Time) {
	if t := n.cfg.Timeline; t != nil {
		for _, j := range jobs {
			recordStep(&t.Writes, j.Append.Entries, start)
		}
	}
}

func (n *Node) recordCommit(j member.ApplyJob) {
	if t := n.cfg.Timeline; t != nil && j.Apply != nil {
		recordStep(&t.Commits, j.Apply.Entries, time.Now())
	}
}

func (n *Node) recordApplies(jobs []member.ApplyJob, start time.Time) {
	if t := n.cfg.Timeline; t != nil {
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

// recordIndexes makes the applier record the log index of each traced proposal.
func (n *Node) recordIndexes(a *member.Applier) {
	if n.cfg.Timeline == nil {
		return
	}
	take := a.TakeWaiter
	a.TakeWaiter = func(seq uint64) member.Waiter {
		w := take(seq)
		if p, ok := w.(*proposal); ok && p.traced != nil {
			p.traced.Index.Store(a.Through())
		}
		return w
	}
}

// recordConfirmedReads records when traced reads begin to wait for the state machine. It
// is called on the event loop.
func (n *Node) recordConfirmedReads() {
	if n.cfg.Timeline == nil || len(n.reading) == 0 {
		return
	}
	n.m.ConfirmedReads(func(token, index uint64) {
		if r := n.reading[token]; r != nil && r.traced != nil && r.traced.Confirmed.Load() == nil {
			r.traced.Index.Store(index)
			r.traced.Confirmed.Store(new(time.Now()))
		}
	})
}
