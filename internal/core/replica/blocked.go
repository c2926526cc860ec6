package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// A command that was in flight when a member failed may stay on too few disks. It can't be dropped, because an earlier
// leader may have committed it, and it blocks all later entries. If the member doesn't return, two things end that, and
// neither waits for a commit: an entry that lowers min-copies counts as soon as it is in the leader's log, and a node
// that wants to join gets the log before it is added.

// joiners holds the nodes that get this leader's log before they are members.
type joiners struct {
	early    []cluster.Member // raft has them as learners, on this member only
	requests []wire.Change    // the changes that add them, which wait until the log is no longer blocked
}

// blocked reports whether this member leads, and its log has a command that the working members can't give enough
// copies.
func (r *Replica) blocked() bool {
	return r.termStart > 0 && r.refusesWrites() && r.witnesses.outline.firstCommand(r.copies.limit, r.last) > 0
}

// serveBlocked responds to the queued changes while the log is blocked, and reports whether it is. It proposes only
// a change that lowers min-copies.
func (r *Replica) serveBlocked() bool {
	q := &r.changes
	if r.refusesWrites() {
		r.raiseLimit()
	}
	if !r.blocked() {
		for _, c := range r.joiners.requests {
			q.queue = append(q.queue, change{c: c})
		}
		r.joiners.requests = nil
		return false
	}
	inFlight := int(min(q.index, 1))
	for _, next := range q.queue[inFlight:] {
		why := diagnose.ChangesBlocked(r.latestMinCopies(), r.degraded.status.Copies)
		reply := wire.ChangeReply{Status: wire.ChangePending, Code: why.Code, Reason: why.Text + "; " + why.WayOut}
		_, invalid := check(&r.membership, next.c)
		if n := r.minCopiesOf(next.c); n > 0 && n < r.latestMinCopies() && invalid == "" && r.propose(changeEntry(next.c)) == nil {
			// The caller repeats its request, and gets the outcome once the entry is applied.
			reply = wire.ChangeReply{Status: wire.ChangeUnknown, Code: event.CodeWritesRefused, Reason: "the change is not applied yet"}
		}
		r.replyAll(next, reply)
	}
	q.queue = q.queue[:inFlight]
	return true
}

// KnowsMembership reports whether this member leads, and has applied all changes of the members and the policy that
// earlier leaders have made. Unlike [Replica.LeadsUpToDate], it may be true while the log is blocked.
func (r *Replica) KnowsMembership() bool {
	o := &r.witnesses.outline
	changes := func(e *raftpb.Entry) bool { return isControl(e) && string(e.GetData()) != wire.HashPoint }
	return r.LeadsUpToDate() ||
		r.blocked() && r.applied == r.basic.GetCommit() && !slices.ContainsFunc(o.control[o.count(r.applied):], changes)
}

// JoinEarly starts to send the log to the node that the change c adds, if the log is blocked and the node can be
// another copy. It then returns the membership with that node, and proposes c later. Another leader may not know of the
// node, so the node must repeat its request until it has applied its own addition.
func (r *Replica) JoinEarly(c wire.Change) (_ cluster.Membership, ok bool) {
	m, j := c.Steps[0].Member, &r.joiners
	if !r.blocked() || !m.NodeRole.StoresData() || r.joint() { // raft can't add a learner to a joint configuration
		return cluster.Membership{}, false
	}
	whole, reply := r.complete(c)
	if reply != nil {
		return cluster.Membership{}, false
	}
	if !slices.ContainsFunc(j.early, func(o cluster.Member) bool { return o.ID == m.ID }) {
		// A learner is in no quorum, so it doesn't matter that the other members don't know of it.
		r.changeLearner(raftpb.ConfChangeAddLearnerNode, m.ID)
		j.early, j.requests = append(j.early, m), append(j.requests, c)
		r.storage.conf = r.applied // like any new member, it begins with a snapshot that has the current users
	}
	all := r.Membership()
	all.Admit(whole.Steps[0].Member)
	return all, true
}

// dropEarlyJoiners takes the nodes that are no members out of raft's configuration. It must be called before a
// configuration change is applied, or snapshots would list them.
func (r *Replica) dropEarlyJoiners() {
	for _, m := range r.joiners.early {
		r.changeLearner(raftpb.ConfChangeRemoveNode, m.ID)
		delete(r.copies.stored, m.ID)
		delete(r.copies.held, m.ID)
	}
	r.joiners.early = nil
}

func (r *Replica) changeLearner(typ raftpb.ConfChangeType, id cluster.NodeID) {
	r.raft.ApplyConfChange(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{confSingle(typ, uint64(id))}})
}
