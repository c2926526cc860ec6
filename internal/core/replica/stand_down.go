package replica

import (
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// A member that is about to stop keeps asking the leader to demote it, until the leader refuses. The leader handles
// these requests one at a time, and responds with ChangePending while it may still need the member. If several voters
// are stopped at once, they thus keep running, and preserve the quorum, until all of them are replaced.

// StopTimeouts is the number of election timeouts for which a member can't be promoted after it announces that it is
// stopping.
const StopTimeouts = 10

// NoteStopping records that a member is about to stop. If this member leads, now or later, it gives that member neither
// a vote nor leadership.
func (r *Replica) NoteStopping(id cluster.NodeID) { r.planner.noteStopping(id) }

func (pl *planner) noteStopping(id cluster.NodeID) {
	if _, ok := pl.membership.Member(id); ok {
		pl.stopping[id] = pl.tick + uint64(StopTimeouts*pl.cfg.ElectionTicks)
	}
}

// standDown handles c, a stopping member's request to be demoted. It returns either a membership change to propose, or
// a reply for that member. If another change has to precede the demotion, standDown returns that change, under a
// request ID of its own.
func (q *changes) standDown(c wire.Change, id cluster.NodeID) (wire.Change, *wire.ChangeReply) {
	q.planner.noteStopping(id)
	state, policy := q.planner.state(), q.policy()
	plan, refused := membership.PlanStandDown(state, policy, id)
	switch {
	case refused == nil && slices.Contains(plan.Demote, id):
		c.Steps = steps(plan)
		return c, nil
	case q.isVoter(id) && q.peers.awaitsResponses(), id == q.cfg.Self.ID && q.transfers.hasSuccessor():
		return c, &wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.NotActive, Reason: "a member has not responded yet"}
	case refused == nil:
		return q.planner.ownChange(plan, c.Why), nil
	}
	reply := q.refusal(refused)
	if q.isVoter(id) && membership.AwaitsStandby(state, policy, id) {
		reply.Status = wire.ChangePending
	}
	return c, reply
}

// awaitsResponses reports whether an inactive member may still respond, because it has been silent for at most an
// election timeout. Such a pause is normal after an election, a join or a lost message. Meanwhile the leader doesn't
// refuse a request for lack of active members, and a voter delays its shutdown in case that member can replace it.
func (ps *peers) awaitsResponses() bool {
	return slices.ContainsFunc(ps.membership.Members, func(m cluster.Member) bool {
		if m.ID == ps.cfg.Self.ID || ps.isRemote(m.ID) || ps.links[m.ID].down() ||
			ps.responds(m.ID) {
			return false
		}
		silent, _ := ps.silence(m.ID)
		return silent <= ps.cfg.ElectionTicks
	})
}

// hasSuccessor reports whether a voter that is not stopping could take over from this leader.
func (t *transfers) hasSuccessor() bool {
	return t.termStart > 0 && t.nextLeader(func(m membership.MemberState) bool { return !m.Stopping }).ID != 0
}

// TransferBeforeStop transfers leadership to a voter that is not stopping, and reports whether there is one.
func (r *Replica) TransferBeforeStop() bool {
	return r.transfers.hasSuccessor() && r.transfers.request(0) == nil
}

// MayStandDown reports whether this member should delay its shutdown, either to hand over its voter role or leadership,
// or to vote in an upcoming election.
func (r *Replica) MayStandDown() bool {
	if r.basic.Lead == raft.None {
		// A leader may be elected soon, and the election may need this member's vote.
		running := func(id cluster.NodeID) bool { return !r.links[id].down() }
		return r.isVoter(r.cfg.Self.ID) && r.tick-r.leaderSince <= uint64(2*r.cfg.ElectionTicks) &&
			slices.ContainsFunc(r.membership.Voters(), func(id cluster.NodeID) bool { return id != r.cfg.Self.ID && running(id) })
	}
	if r.termStart > 0 && r.peers.awaitsResponses() {
		return true // a voter that has not responded yet may be able to take over
	}
	surplus := len(r.membership.Voters()) > membership.Size(&r.membership, r.policy())
	standby := slices.ContainsFunc(r.conf.GetLearners(), func(id uint64) bool { return !r.isRemote(cluster.NodeID(id)) })
	return r.cfg.Self.NodeRole.MayVote() && !r.isRemote(r.cfg.Self.ID) && (standby || surplus || r.joint())
}
