package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Effects returns the pending work for the caller to carry out, like raft's Ready. Call it after calling other methods,
// and again after completing some of the work, until the result is empty.
func (r *Replica) Effects() Effects {
	for r.termStart == 0 && r.raft.HasReady() {
		r.ready(r.raft.Ready()) // a follower may learn here to whom it forwards
	}
	r.flush()
	for r.raft.HasReady() {
		r.ready(r.raft.Ready())
		r.flush()
	}
	if r.termStart > 0 && len(r.witnesses.feeds) > 0 {
		r.witnesses.feed(r.degraded.updateReleased(r.copies.limit), r.degraded.status)
	}
	r.reads.release()
	// Hold back messages until the commit of a configuration change is durable. They carry the commit index, and peers
	// must not learn of such a commit while a crash could still make this member forget it; see confirmsConfChange.
	if r.confirming == 0 {
		r.out.Send = r.sends.take()
	}
	if r.storage.wanted {
		r.out.TakeSnapshot = true
	}
	out := r.out
	r.out = Effects{}
	r.workers.start(&out)
	return out
}

// ready translates rd into Effects.
func (r *Replica) ready(rd raft.Ready) {
	if !raft.IsEmptySnap(rd.Snapshot) {
		meta := rd.Snapshot.GetMetadata()
		r.last, r.outline = meta.GetIndex(), outline{after: meta.GetIndex(), afterTerm: meta.GetTerm()}
		r.copies.early, r.changes.earlyJoins = nil, nil // the snapshot has replaced raft's configuration
	}
	r.outline.add(rd.Entries)
	// The steps below need the term and the commit index of this Ready, which updateLeader copies to r.basic.
	r.updateLeader(rd)
	r.terms.record(rd)
	for _, s := range rd.ReadStates {
		r.reads.handleReadState(s)
		r.lag.handleReadState(s)
	}
	confirms := r.confirmsConfChange(rd)
	// Requests for votes wait until the candidate has stored its own term and vote; see sendVoteRequests.
	var votes outbox
	for _, m := range rd.Messages {
		if !r.prepare(m) {
			continue
		}
		switch {
		case m.GetTo() == raft.LocalAppendThread:
			// Also sync when a configuration change is committed. Raft asks for no sync for a new commit index alone.
			a := r.appendJob(m, rd.MustSync || confirms)
			a.confirmsConfChange, confirms = confirms, false
			r.out.Append = append(r.out.Append, a)
		case m.GetTo() == raft.LocalApplyThread:
			// Don't advance r.applied before Applied is called. Reads wait for that index, and would miss these
			// entries.
			r.workers.applies++
			r.out.Apply = append(r.out.Apply, Apply{Entries: m.GetEntries(), self: m.GetResponses()})
		case m.GetType() == raftpb.MsgVote:
			votes.raft(m)
		case m.GetType() == raftpb.MsgSnap:
			r.sendSnapshot(m)
		default:
			// Send all other messages at once. Those that must wait for the disk (votes and acknowledgements) never get
			// here, because raft attaches them to the log write. A leader may send entries before it has stored them
			// itself (Raft thesis, section 10.2.1).
			r.sends.raft(m)
		}
	}
	// A configuration change was committed, so the commit index must become durable, but this Ready writes nothing.
	// Request a sync, because the earlier write of the commit index may not have been synced.
	if confirms {
		r.out.Append = append(r.out.Append, Append{Sync: true, confirmsConfChange: true})
	}
	r.sendVoteRequests(votes.take())
}

// sendVoteRequests sends a candidate's vote requests only once its own vote is durable (Raft thesis, section 3.8). With
// asynchronous storage, raft v3 would send them immediately, and could win on the other members' votes alone. If the
// leader then crashed and forgot its term, it could win that term again, and write different entries with the same
// index and term.
func (r *Replica) sendVoteRequests(votes []Outgoing) {
	if len(votes) == 0 {
		return
	}
	if len(r.out.Append) == 0 { // the vote was written earlier
		r.out.Append = append(r.out.Append, Append{Sync: true})
	}
	// The log writer works in order, so the vote is durable once the last job is synced.
	last := &r.out.Append[len(r.out.Append)-1]
	last.Sync = true
	last.Durable = append(last.Durable, votes...)
}

// confirmsConfChange reports whether rd commits a configuration change. If so, this
// member must store the commit index before it sends anything. Otherwise a leader
// could crash, restart with the old configuration, and need the votes of removed
// members. The removed members may refuse because their logs are longer, yet never
// campaign because they know of their removal.
func (r *Replica) confirmsConfChange(rd raft.Ready) bool {
	if len(rd.Entries) > 0 {
		first := rd.Entries[0].GetIndex()
		r.confs = slices.DeleteFunc(r.confs, func(i uint64) bool { return i >= first }) // overwritten
		for _, e := range rd.Entries {
			if isConfChange(e) {
				r.confs = append(r.confs, e.GetIndex())
			}
		}
	}
	n := len(r.confs)
	commit := r.basic.GetCommit()
	r.confs = slices.DeleteFunc(r.confs, func(i uint64) bool { return i <= commit })
	// Also check whether the commit index has passed one of the configuration changes in r.confs. A change appears in
	// CommittedEntries only once this member has stored it, but raft's messages announce its commit at once.
	if len(r.confs) == n && !slices.ContainsFunc(rd.CommittedEntries, isConfChange) {
		return false
	}
	r.confirming++
	return true
}

func isConfChange(e *raftpb.Entry) bool { return e.GetType() == raftpb.EntryConfChangeV2 }

func (r *Replica) appendJob(m *raftpb.Message, mustSync bool) Append {
	a := Append{Entries: m.GetEntries(), Snapshot: m.GetSnapshot()}
	if m.Term != nil || m.Vote != nil || m.Commit != nil {
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
	}
	// Sync snapshots too, because they are acknowledged just like entries. mustSync already covers a changed term or
	// vote: a member that forgot its vote in a crash could vote twice in one term.
	a.Sync = mustSync || a.Snapshot != nil
	if len(a.Entries) > 0 {
		r.workers.appends++
		r.workers.appendBytes += a.Bytes()
	}
	var out outbox
	// Hold all responses until the write is durable, even those addressed to this member. Until then, a leader must not
	// count its own copy of an entry, and a candidate must not count its own vote.
	for _, resp := range m.GetResponses() {
		r.annotate(resp)
		a.vote = a.vote || resp.GetType() == raftpb.MsgVoteResp
		switch {
		case resp.GetTo() == uint64(r.cfg.Self.ID):
			a.self = append(a.self, resp)
		case r.lastAck.repeats(resp) && a.HardState != nil: // the response to a commit notice; see lastAck
		default:
			out.raft(resp)
		}
	}
	if a.vote {
		r.workers.votes.writing++
	}
	a.Durable = out.take()
	return a
}

// outbox groups messages into one batch for each peer.
type outbox struct{ list []Outgoing }

func (o *outbox) to(id cluster.NodeID) *wire.Batch {
	for i := range o.list {
		if o.list[i].To == id {
			return o.list[i].Batch
		}
	}
	b := &wire.Batch{}
	o.list = append(o.list, Outgoing{To: id, Batch: b})
	return b
}

func (o *outbox) raft(m *raftpb.Message) {
	b := o.to(cluster.NodeID(m.GetTo()))
	b.Raft = append(b.Raft, m)
}

func (o *outbox) take() []Outgoing {
	list := o.list
	o.list = nil
	return list
}
