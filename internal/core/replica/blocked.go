package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// When a member fails, a command may be left with fewer copies than min-copies requires. That blocks the log: no later
// entry can commit, and the command can't be dropped, because an earlier leader may have committed it. If the member
// doesn't return, there are two ways out that need no commit. Lowering min-copies takes effect as soon as the leader
// appends the entry. And a joining node can receive the log before it is added. If that node needs approval, the leader
// holds the announcement in memory until it can propose it.

// blocked reports whether this member is a leader that can't commit a command because fewer than min-copies members are
// healthy.
func (c *copies) blocked() bool {
	return c.termStart > 0 && c.degraded.refusesWrites() && c.outline.firstCommand(c.limit, c.last) > 0
}

// serveBlocked handles the queued membership changes while commits are blocked by a command with too few copies. It
// replies to all of them, but proposes only those that lower min-copies, and holds those that announce a member. It
// reports whether commits are blocked.
func (q *changes) serveBlocked() bool {
	if q.degraded.refusesWrites() {
		q.copies.raiseLimit()
	}
	if !q.copies.blocked() {
		for _, c := range q.earlyJoins {
			q.queue = append(q.queue, change{c: c})
		}
		q.earlyJoins = nil
		return false
	}
	inFlight := int(min(q.index, 1))
	for _, next := range q.queue[inFlight:] {
		why := diagnose.ChangesBlocked(q.minCopies.latest(), q.degraded.status.Copies)
		reply := wire.ChangeReply{Status: wire.ChangePending, Code: why.Code, Reason: why.Text + "; " + why.WayOut}
		_, invalid := check(&q.membership, next.c)
		if n := q.minCopies.setBy(next.c); n > 0 && n < q.minCopies.latest() && invalid == "" &&
			q.propose(changeEntry(next.c)) == nil {
			// The change is proposed but not applied, so respond that its outcome is unknown. The caller then retries,
			// and gets the outcome once the entry is applied.
			reply = wire.ChangeReply{Status: wire.ChangeUnknown, Code: reasoncode.WritesRefused, Reason: "the change is not applied yet"}
		} else if invalid == "" && q.holdApproval(next.c) {
			reply = wire.ChangeReply{Status: wire.ChangeUnknown, Code: wire.CodeApprovalHeld,
				Reason: "the node may join, but the approval is recorded only when a pending write has enough copies"}
		}
		q.replyAll(next, reply)
	}
	q.queue = q.queue[:inFlight]
	return true
}

// holdApproval reports whether the valid change c announces a member, and if so keeps c in memory until commits resume.
// It doesn't propose c, because a later leader admits no node while its log has a change that it can't apply; see
// [Replica.KnowsMembership].
func (q *changes) holdApproval(c wire.Change) bool {
	if len(c.Steps) != 1 || c.Steps[0].Op != wire.OpAnnounce || len(q.earlyJoins) >= maxChanges {
		return false
	}
	if i := q.heldApproval(c.Steps[0].Announced.Addrs()...); i >= 0 {
		q.earlyJoins[i] = c // the announcement must stay ahead of the change that adds the node
	} else {
		q.earlyJoins = append(q.earlyJoins, c)
	}
	return true
}

// heldApproval returns the position in q.earlyJoins of the announcement of one of the peer addresses, or -1.
func (q *changes) heldApproval(addrs ...string) int {
	return slices.IndexFunc(q.earlyJoins, func(c wire.Change) bool {
		expects := func(addr string) bool { return replicated.Expects(*c.Steps[0].Announced, addr) }
		return c.Steps[0].Op == wire.OpAnnounce && slices.ContainsFunc(addrs, expects)
	})
}

// HoldsApproval reports whether an operator has announced a member at the peer address while this leader's commits are
// blocked. A later leader doesn't know of that announcement.
func (r *Replica) HoldsApproval(addr string) bool { return r.changes.heldApproval(addr) >= 0 }

// KnowsMembership reports whether this member is the leader, and has applied all membership and policy changes from
// earlier terms. Unlike [Replica.LeadsUpToDate], it can be true while an under-replicated command blocks all commits.
func (r *Replica) KnowsMembership() bool {
	o := &r.outline
	changes := func(e *raftpb.Entry) bool { return isControl(e) && string(e.GetData()) != wire.HashPoint }
	return r.LeadsUpToDate() ||
		r.copies.blocked() && r.applied == r.basic.GetCommit() && !slices.ContainsFunc(o.control[o.count(r.applied):], changes)
}

// JoinEarly unblocks a log that can't commit because a command has too few copies. It starts replicating to the node
// added by c right away, proposes c later, and returns a membership that includes the node. It returns false if the log
// is not blocked or the node stores no data. A later leader may not know about the node, so the node must keep asking
// to join until it has applied c.
func (r *Replica) JoinEarly(c wire.Change) (_ replicated.Membership, ok bool) {
	return r.changes.joinEarly(c)
}

func (q *changes) joinEarly(c wire.Change) (_ replicated.Membership, ok bool) {
	m := c.Steps[0].Member
	if !q.copies.blocked() || !m.NodeRole.StoresData() || q.joint() { // raft can't add a learner to a joint configuration
		return replicated.Membership{}, false
	}
	whole, reply := q.complete(c)
	if reply != nil {
		return replicated.Membership{}, false
	}
	if q.copies.addEarlyJoiner(m) {
		q.earlyJoins = append(q.earlyJoins, c)
	}
	all := q.membership.Clone()
	admit(&all, whole)
	return all, true
}

// addEarlyJoiner adds the joining node m as a learner that only this leader knows about, without a log entry. It
// returns false if m was already added.
func (c *copies) addEarlyJoiner(m cluster.Member) bool {
	if slices.ContainsFunc(c.early, func(o cluster.Member) bool { return o.ID == m.ID }) {
		return false
	}
	// Add the learner to this leader's raft without a log entry. The other members don't know of it, which is safe
	// because a learner counts in no quorum.
	c.changeLearner(raftpb.ConfChangeAddLearnerNode, m.ID)
	c.early = append(c.early, m)
	c.storage.conf = c.applied // like any new member, the node must begin with a snapshot that has the current users
	return true
}

// dropEarlyJoiners removes the temporary learners of [Replica.JoinEarly] from raft's configuration. It must be called
// before a configuration change is applied, or snapshots would list them.
func (c *copies) dropEarlyJoiners() {
	for _, m := range c.early {
		c.changeLearner(raftpb.ConfChangeRemoveNode, m.ID)
		delete(c.peers.stored, m.ID)
		delete(c.held, m.ID)
	}
	c.early = nil
}

func (c *copies) changeLearner(typ raftpb.ConfChangeType, id cluster.NodeID) {
	c.raft.ApplyConfChange(&raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{confSingle(typ, uint64(id))}})
}
