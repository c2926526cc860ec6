package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// PlanRemove returns the change that removes a member, at its own or an operator's request. Removing a voter also
// promotes learners that are ready, and never demotes another voter. If belowMinimum is true, the policy's minimum
// voter count and min-copies are ignored.
//
// If the removal is refused, PlanRemove returns an empty change and a reason. The reasons unknown_member and
// already_removed are permanent; no_leader and change_pending clear by themselves; below_floor, no_quorum, last_voter
// and would_lose_quorum clear when other members respond.
func PlanRemove(s State, p Policy, id cluster.NodeID, belowMinimum bool) (Change, *event.Reason) {
	v := newView(s, p)
	m, r := v.findForChange(id)
	if r != nil {
		return Change{}, r
	}
	// Removing a learner never affects the quorum, so it needs none of the checks for voters.
	if m.Member.Role == cluster.Learner {
		return Change{Remove: []cluster.NodeID{id}}, nil
	}
	if belowMinimum {
		v.minVoters, v.policy.MinCopies = 0, 0
	}
	return v.removeVoter(m)
}

// removeVoter returns the change that removes the given voter, or the reason for
// refusing it.
func (v *view) removeVoter(gone MemberState) (Change, *event.Reason) {
	kept, rest := without(v.voters, []MemberState{gone}), without(v.Members, []MemberState{gone})
	members := v.countLiving(rest)
	// Keep the present number of voters if enough members remain, so that writes stay on as many disks as before.
	want := max(Target(members, v.policy), min(len(v.voters), members, v.maxVoters()))
	ready := v.substitutes(gone)
	if v.moving() {
		want = min(want, len(v.voters)) // only moveVotes adds voters
	}
	keepsData := slices.ContainsFunc(kept, hasData)
	if !keepsData {
		ready = where(ready, hasData)
	}
	n := min(len(ready), max(0, want-len(kept)))
	// Each promotion may raise the quorum. Promote fewer learners if the quorum would depend on the new voters.
	for n > 0 && !mayPromoteInRemoval(kept, n) {
		n--
	}
	switch left := len(kept) + n; {
	case n == 0 && !keepsData:
		return refuse(gone, diagnose.LastVoter(v.label(gone)))
	case n == 0 && !keepsQuorum(kept, 0):
		// Refuse the removal if too few of the remaining voters respond to form a quorum. The cluster could then commit
		// nothing, not even a change that repairs it.
		return refuse(gone, diagnose.WouldLoseQuorumRemove(v.label(gone), countActive(kept), len(kept)))
	case left == 1 && len(v.voters) == 2 && want > 1:
		// Refuse to go from two voters to one while a learner remains. The planner doesn't add a second voter to a
		// single one, so the learner would never vote, and writes would be acknowledged by one disk.
		return refuse(gone, diagnose.LastVoterSecond(v.label(gone)))
	case left < min(v.minVoters, len(v.voters)):
		// Refuse a removal that leaves fewer than the minimum number of voters, because writes would be stored on fewer
		// disks. The operator can override this with PlanRemove's belowMinimum.
		return refuse(gone, diagnose.BelowFloor(v.label(gone), left, len(v.voters), v.minVoters))
	}
	c := Change{Promote: ids(countZoneVotes(kept).pickPromoted(ready, n)), Remove: []cluster.NodeID{gone.Member.ID}}
	if !v.keepsCopies(c) {
		return refuse(gone, diagnose.BelowMinCopies(v.label(gone), v.copiesAfter(c), v.policy.MinCopies))
	}
	return c, nil
}

// mayPromoteInRemoval reports whether a change that removes a voter may also promote n learners, given the voters that
// are kept. Promoting more than one must result in an odd number of voters. The quorum must also survive the failure of
// the new voters (see keepsQuorum), except when replacing a voter in a two-voter cluster.
func mayPromoteInRemoval(kept []MemberState, n int) bool {
	if len(kept) == 1 && n == 1 {
		return true // two voters survive no failure, before the change or after it
	}
	return (n == 1 || (len(kept)+n)%2 == 1) && keepsQuorum(kept, n)
}

// findForChange returns the member for which a change is requested, or the reason
// why no change is possible.
func (v *view) findForChange(id cluster.NodeID) (MemberState, *event.Reason) {
	m, ok := find(slices.Concat(v.voters, v.learners), id)
	switch {
	case slices.Contains(v.Removed, id):
		return m, new(diagnose.About(id, "", diagnose.AlreadyRemoved(id)))
	case !ok:
		return m, new(diagnose.About(id, "", diagnose.UnknownMember(id)))
	}
	r := v.blocker()
	if r != nil {
		r.Peer = id
	}
	return m, r
}
