package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// PlanRemove returns the change that removes a member, because it leaves or because
// an operator requests it. If the member is a voter, the change also promotes or
// demotes others, so that the number of voters is odd and as close to the target as
// possible. If the removal is refused, PlanRemove returns the reason and an empty
// change.
//
// belowMinimum allows fewer voters than the policy's minimum.
//
// The codes unknown_member and already_removed are final. The problems no_leader and
// change_pending end on their own, and below_floor, no_quorum, last_voter and
// would_lose_quorum end when other members respond.
func PlanRemove(s State, p Policy, id cluster.NodeID, belowMinimum bool) (Change, *event.Reason) {
	v := newView(s, p)
	m, r := v.findForChange(id)
	if r != nil {
		return Change{}, r
	}
	if m.Member.Role == cluster.Learner {
		return Change{Remove: []cluster.NodeID{id}}, nil
	}
	if belowMinimum {
		v.minVoters = 0
	}
	return v.removeVoter(m)
}

// removeVoter returns the change that removes the given voter, or the reason for
// refusing it. To make the number of voters odd, it promotes as many learners as the
// target allows, or else demotes a voter.
func (v *view) removeVoter(gone MemberState) (Change, *event.Reason) {
	kept := without(v.voters, []MemberState{gone})
	target := Target(countMembers(without(v.Members, []MemberState{gone})), v.policy)
	ready := v.substitutes(gone)
	most := min(len(ready), max(0, target-len(kept)))
	if len(kept)+most == 0 {
		return v.refuse(gone, codeLastVoter)
	}
	left := 0 // highest possible number of voters afterwards
	for _, n := range []int{most, most - 1, 0} {
		if n < 0 || n > 0 && (len(kept)+n)%2 == 0 {
			continue
		}
		surplus := len(kept) + n - target
		if surplus <= 0 {
			surplus = 1 - (len(kept)+n)%2 // so that an odd number is left
		}
		zones := countZoneVotes(kept)
		demoted := zones.pickDemoted(kept, v.Leader, surplus)
		stay := without(kept, demoted)
		if len(stay)+n == 0 || !keepsQuorum(stay, n) {
			continue
		}
		if left = max(left, len(stay)+n); len(stay)+n >= min(v.minVoters, len(v.voters)) {
			return Change{Promote: ids(zones.pickPromoted(ready, n)), Demote: ids(demoted), Remove: []cluster.NodeID{gone.Member.ID}}, nil
		}
	}
	if left > 0 {
		return v.refuseBelowMinimum(gone, left)
	}
	return v.refuse(gone, codeQuorum+":remove", "active", countActive(kept), "voters", len(kept))
}

// refuseBelowMinimum returns the refusal for a removal that would leave fewer than the
// minimum number of voters. Its arguments are the voter to remove and the number of
// voters that would remain.
func (v *view) refuseBelowMinimum(gone MemberState, left int) (Change, *event.Reason) {
	setting := "target-voters"
	if v.policy.MinVoters > 0 {
		setting = "floor"
	}
	return v.refuse(gone, codeBelowFloor, "left", left, "setting", setting)
}

// findForChange returns the member for which a change is requested, or the reason
// why no change is possible.
func (v *view) findForChange(id cluster.NodeID) (MemberState, *event.Reason) {
	m, ok := find(slices.Concat(v.voters, v.learners), id)
	switch {
	case slices.Contains(v.Removed, id):
		return m, diagnose.Refused(id, codeRemoved)
	case !ok:
		return m, diagnose.Refused(id, codeUnknown)
	}
	r := v.blocker()
	if r != nil {
		r.Peer = id
	}
	return m, r
}
