package replica

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// transfers hands the leadership to another voter: on request, or because this leader is slow or has stalled.
type transfers struct {
	*shared
	workers   *workers
	witnesses *witnesses
	peers     *peers
	planner   *planner

	startedAt  uint64         // tick of the last transfer
	target     cluster.NodeID // of the last transfer in this term
	slowWrites slowWrites
}

func (t *transfers) startTerm() { t.target, t.slowWrites = 0, slowWrites{} }

// request starts a leadership transfer to the voter with the given ID or, if the ID
// is 0, to the voter with the longest log. It returns nil, or the reason why the
// transfer can't start. The caller learns of success by watching for a new leader.
func (t *transfers) request(to cluster.NodeID) *event.Reason {
	if t.termStart == 0 {
		return new(diagnose.NotLeader())
	}
	if to == 0 && t.active() {
		return nil // another voter may have started its election already
	}
	best := t.nextLeader(func(m membership.MemberState) bool { return to == 0 || m.Member.ID == to })
	switch m, _ := t.membership.Member(to); {
	case to == t.cfg.Self.ID:
		return nil
	case !m.NodeRole.StoresData():
		return new(diagnose.About(to, "", diagnose.WitnessNeverLeads(m.Name)))
	case !m.NodeRole.MayVote():
		return new(diagnose.About(to, "", diagnose.ReadReplica(m.Name, m.Name)))
	case m.Role == cluster.Learner && !t.effectivePolicy().VotesIn(m.Zone):
		_, why := membership.PlanLead(t.planner.state(), t.policy(), to)
		return why
	case best.ID == 0 && to == 0:
		return new(diagnose.NoCandidate())
	case best.ID == 0:
		return new(diagnose.About(to, "", diagnose.NoCandidateNamed(to)))
	}
	t.start(best.ID)
	return nil
}

// TransferReply starts a leadership transfer as [transfers.request] does, and returns the response to a request for it.
func (r *Replica) TransferReply(to cluster.NodeID) wire.ChangeReply { return r.transfers.reply(to) }

func (t *transfers) reply(to cluster.NodeID) wire.ChangeReply {
	if why := t.request(to); why != nil {
		return *t.planner.refuseOrDelay(why)
	}
	return wire.ChangeReply{Status: wire.ChangeApplied}
}

// IsStandby reports whether the member is a learner that an operator has made eligible to vote. [Replica.Change] can
// transfer leadership to such a member by promoting it first.
func (r *Replica) IsStandby(id cluster.NodeID) bool { return r.isStandby(id) }

func (s *shared) isStandby(id cluster.NodeID) bool {
	m, _ := s.membership.Member(id)
	return m.Role == cluster.Learner && !replicated.AwaitsPromotion(m)
}

// repeat resends MsgTimeoutNow to the target of a leadership transfer. Raft sends it only once, and the target ignores
// it if it hasn't applied its own promotion yet. Without a resend, the leader would refuse writes for an election
// timeout and then abort the transfer.
func (t *transfers) repeat() {
	if t.termStart == 0 || !t.active() {
		return
	}
	s := t.raft.BasicStatus()
	// As in raft, the target must have the whole log first. Otherwise it could depose this leader and then lose the
	// election.
	if t.peers.progress()[cluster.NodeID(s.LeadTransferee)].Match == t.last {
		t.sends.raft(timeoutNowMessage(header{from: s.ID, to: s.LeadTransferee, term: s.GetTerm()}))
	}
}

func (t *transfers) start(to cluster.NodeID) {
	t.startedAt, t.target = t.tick, to
	t.raft.TransferLeader(uint64(to))
}

// active reports whether a transfer of leadership is in progress. Raft gives up
// after an election timeout.
func (t *transfers) active() bool {
	return t.target != 0 && t.tick-t.startedAt <= uint64(t.cfg.ElectionTicks) &&
		t.raft.BasicStatus().LeadTransferee != raft.None
}

// nextLeader returns the best target for a leadership transfer, or the zero Member. A candidate must be a responsive
// voter with data, have no recent disk stall, and satisfy ok. In order of importance, nextLeader avoids stopping
// members, stalled state machines, and the target of this term's last transfer. It then prefers the longest log.
func (t *transfers) nextLeader(ok func(membership.MemberState) bool) cluster.Member {
	candidates := slices.DeleteFunc(t.planner.state().Members, func(m membership.MemberState) bool {
		unfit := m.Member.Role != cluster.Voter || !m.Member.NodeRole.MayLead() || !m.Active || m.Stalled
		return unfit || m.Member.ID == t.cfg.Self.ID || !ok(m)
	})
	if len(candidates) == 0 {
		return cluster.Member{}
	}
	return slices.MinFunc(candidates, func(a, b membership.MemberState) int {
		return cmp.Or(
			falseFirst(a.Stopping, b.Stopping),
			falseFirst(a.ApplyStalled, b.ApplyStalled),
			falseFirst(a.Member.ID == t.target, b.Member.ID == t.target),
			cmp.Compare(b.Match, a.Match),
		)
	}).Member
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// losesVote reports whether change c demotes or removes this leader.
func (q *changes) losesVote(c wire.Change) bool {
	return slices.ContainsFunc(c.Steps, func(s wire.Step) bool {
		return s.Member.ID == q.cfg.Self.ID && (s.Op == wire.OpDemote || s.Op == wire.OpRemove)
	})
}

// mayLoseVote reports whether the log may contain a change, proposed by an earlier leader, that demotes or removes this
// leader. If so, this leader must propose no commands. It could otherwise end up as the only member with the newest
// entries, while it can no longer be elected; see handOverFirst.
func (q *changes) mayLoseVote() bool {
	inherited := q.inherited && q.applied < q.termStart
	return inherited || !slices.Contains(q.conf.GetVoters(), uint64(q.cfg.Self.ID))
}

// handOverFirst transfers leadership before change c demotes or removes this leader,
// so that a remaining voter makes the change. Otherwise the old leader might be the
// only member with the newest entries: it could not be elected, and would refuse a
// vote that may still be needed. head is the queued request for c.
//
// If no other voter can take over and c promotes learners, handOverFirst returns a
// change with only the promotions. It returns a reply if c is refused. Both results
// are zero while the transfer is in progress.
func (t *transfers) handOverFirst(head *change, c wire.Change) (wire.Change, *wire.ChangeReply) {
	to := t.nextLeader(func(m membership.MemberState) bool {
		return !slices.ContainsFunc(c.Steps, func(s wire.Step) bool { return s.Member.ID == m.Member.ID })
	})
	var promote membership.Change
	for _, s := range c.Steps {
		if s.Op == wire.OpPromote {
			promote.Promote = append(promote.Promote, s.Member.ID)
		}
	}
	switch {
	case to.ID == 0 && len(promote.Promote) > 0:
		// A learner can't be elected. Promote it first, while this leader keeps its vote, and transfer leadership
		// afterwards.
		return t.planner.ownChange(promote, c.Why), nil
	case to.ID == 0 || head.handOverAt > 0 && t.tick-head.handOverAt > uint64(2*t.cfg.ElectionTicks):
		return c, &wire.ChangeReply{Status: wire.ChangeRefused, Index: t.applied, Code: reasoncode.NoCandidate,
			Reason: "this member leads, and no other voter can take over"}
	}
	head.handOverAt = cmp.Or(head.handOverAt, t.tick)
	if !t.active() {
		t.start(to.ID) // or try again: a voter that was just promoted may not know yet that it is one
	}
	return wire.Change{}, nil
}
