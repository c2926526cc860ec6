package membership

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
)

// PlanPromote handles an operator's request to promote a learner. It treats the learner as a requested voter, and
// returns the change that [Plan] would then make. If the learner is ready but can't be added to the voters now, both
// results are zero: the learner becomes a standby, to be promoted when that is possible.
//
// If the promotion is refused, PlanPromote returns an empty change and a reason. The reasons unknown_member,
// already_removed and not_learner are permanent; after any other, the caller can retry later.
func PlanPromote(s State, p Policy, id cluster.NodeID) (Change, *event.Reason) {
	s.Members = slices.Clone(s.Members)
	var wanted cluster.Role // before this request
	for i := range s.Members {
		if m := &s.Members[i].Member; m.ID == id {
			wanted, m.Wanted = m.Wanted, cluster.Voter
		}
	}
	v := newView(s, p)
	m, r := v.findForChange(id)
	switch {
	case r != nil:
		return Change{}, r
	case m.Member.Role == cluster.Voter:
		return refuse(m, diagnose.NotLearner(v.label(m)))
	case !m.Member.NodeRole.MayVote():
		return refuse(m, diagnose.ReadReplica(v.label(m), name(m)))
	case !p.inZones(m) && wanted != cluster.Learner: // an announced learner needs the request to take part in a move
		return refuse(m, v.whyOutside(m))
	}
	// Run the usual rules, so that their quorum checks apply.
	c, _ := v.nextChange()
	if slices.Contains(c.Promote, id) {
		return c, nil
	}
	if v.promotionBlocker(m) != "" {
		return refuse(m, v.whyNotReady(m))
	}
	// Accept the request for an additional voter while another voter is down, as etcd does. The operator may be
	// replacing that voter, and the learner gets the vote with its removal.
	why := v.whyLearner(m, Change{})
	if why.Code == reasoncode.WouldLoseQuorum && len(v.voters) < v.target || why.Code == reasoncode.ReplacesLiving {
		return refuse(m, why)
	}
	if wanted == cluster.Voter {
		return refuse(m, diagnose.NotLearnerWanted(v.label(m)))
	}
	return Change{}, nil
}

// PlanLead returns the change that promotes a learner so that leadership can be transferred to it. The learner becomes
// an additional voter if the policy allows one more, and otherwise replaces a follower. [Plan] doesn't lower the number
// of voters afterwards. If the learner can't be promoted now, PlanLead returns an empty change and the reason.
//
// A cluster with one voter ends up with two. It then stops if either voter fails, but no other change would let the
// second member lead.
func PlanLead(s State, p Policy, id cluster.NodeID) (Change, *event.Reason) {
	v := newView(s, p)
	m, r := v.findForChange(id)
	switch {
	case r != nil:
		return Change{}, r
	case hasNoData(m):
		return refuse(m, diagnose.WitnessNeverLeads(v.label(m)))
	case m.Member.Role == cluster.Voter:
		return refuse(m, diagnose.NotLearner(v.label(m)))
	case !p.inZones(m):
		return refuse(m, v.whyOutside(m))
	case v.promotionBlocker(m) != "":
		return refuse(m, v.whyNotReady(m))
	case v.blockedByPair(m, 0):
		return refuse(m, v.whyLearner(m, Change{}))
	}
	c := Change{Promote: []cluster.NodeID{id}}
	if len(v.voters) == 1 || len(v.voters) < Target(v.policy.TargetVoters, v.policy) && keepsQuorum(v.voters, 1) {
		return c, nil
	}
	demoted := countZoneVotes(v.voters).pickDemoted(v.voters, v.Leader, 1)
	// The voters that stay must be a quorum on their own, in case the standby fails right after its promotion.
	if !keepsQuorum(without(v.voters, demoted), 1) {
		return refuse(m, diagnose.WouldLoseQuorum(v.label(m), countActive(v.voters), len(v.voters), v.votersToStart()))
	}
	c.Demote = ids(demoted)
	return c, nil
}

// NotJoined returns the reason for refusing to promote a member that an operator has added in advance, but whose node
// has not joined yet.
func NotJoined(id cluster.NodeID, a cluster.Announced) *event.Reason {
	return new(diagnose.About(id, "", diagnose.NotThere(strings.Join(a.Addrs(), " or "))))
}
