package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// PlanStandDown returns the next change for a voter that is about to stop, or the reason why there is none. The caller
// must set [MemberState.Stopping], so that the member isn't promoted again before it stops. The change is the first of
// these that is safe:
//
//  1. A standby (a learner that is ready to vote) takes the member's place.
//  2. The member becomes a learner, if the cluster has more voters than the operator has asked for.
//  3. A standby takes the place of a silent voter, so that a quorum remains. The caller then plans again.
//
// The leader keeps its vote, unless it is the only voter. In that case it first promotes the standby, and then
// transfers leadership to it.
//
// [AwaitsStandby] reports whether the member should ask again after a refusal.
func PlanStandDown(s State, p Policy, id cluster.NodeID) (Change, *event.Reason) {
	// Don't wait for learners to prove stable: the stopping member has little time, and a new leader hasn't observed
	// them for long enough. A learner that has caught up is a better voter than a member that has stopped.
	p.StabilityTicks = -1
	v := newView(s, p)
	m, r := v.findForChange(id)
	if r != nil {
		return Change{}, r
	}
	if m.Member.Role != cluster.Voter {
		return refuse(m, diagnose.NotVoter(v.label(m)))
	}
	kept := without(v.voters, []MemberState{m})
	if id != v.Leader || len(kept) == 0 {
		if c, ok := v.replaceByStandby(m); ok {
			return c, nil
		}
		// No learner can replace the stopping voter, so demote the voter only if the cluster has voters to spare.
		// Without this condition, a rolling restart would shrink the quorum each time a member stopped.
		c := Change{Demote: []cluster.NodeID{id}}
		if len(kept) >= max(v.size, minSize) && v.Paused == "" && keepsQuorum(kept, 0) && v.keepsCopies(c) {
			return c, nil
		}
	}
	for _, other := range kept {
		if other.Active || other.Member.ID == v.Leader || v.Paused != "" {
			continue
		}
		if c, ok := v.replaceByStandby(other); ok {
			return c, nil
		}
	}
	switch ready := len(v.standbys) > 0; {
	case ready && id == v.Leader && len(kept) > 0:
		return refuse(m, diagnose.IsLeader(v.label(m)))
	case ready && !keepsQuorum(kept, 1) && len(kept) > 0:
		return refuse(m, diagnose.WouldLoseQuorumStop(v.label(m), countActive(kept), len(v.voters)))
	}
	return refuse(m, diagnose.NoStandbyStop(v.label(m), name(m)))
}

// replaceByStandby returns a change that demotes the given voter and promotes a learner in its place. It returns false
// if no such change is safe.
func (v *view) replaceByStandby(out MemberState) (Change, bool) {
	if !v.policy.inZones(out) && (v.Paused != "" || !v.destination().ready()) {
		return Change{}, false // a rolling restart would carry out a move that has to wait
	}
	kept := without(v.voters, []MemberState{out})
	ready := where(v.candidates(out.Member.ID, 0), func(in MemberState) bool {
		c := swap{out, in}.change()
		return v.copiesAfter(c) > 0 && v.keepsCopies(c)
	})
	// The remaining voters must form a quorum on their own, in case the promoted learner fails after the swap.
	if len(ready) == 0 || !keepsQuorum(kept, 1) {
		return Change{}, false
	}
	return swap{out, countZoneVotes(kept).pickPromoted(ready, 1)[0]}.change(), true
}

// AwaitsStandby reports whether the stopping voter with the given ID should keep running, although [PlanStandDown] has
// no change for it now. That is the case while a learner catches up or is about to be promoted.
func AwaitsStandby(s State, p Policy, id cluster.NodeID) bool {
	s.Members = slices.Clone(s.Members)
	for i := range s.Members {
		m := &s.Members[i]
		m.CaughtUp, m.Snapshotting = true, false
	}
	p.StabilityTicks = -1
	if c, _ := PlanStandDown(s, p, id); !c.Empty() {
		return true
	}
	// A stopping leader needs a successor, but the other voters may be stopping too. So it keeps running as long as it
	// can still replace one of them with a learner.
	for _, m := range s.Members {
		if id != s.Leader || !m.Stopping {
			continue
		}
		if c, _ := PlanStandDown(s, p, m.Member.ID); len(c.Promote) > 0 {
			return true
		}
	}
	c, _ := Plan(s, p)
	return len(c.Promote) > 0
}
