package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// promoteMissing promotes learners if there are fewer voters than desired: two at
// once, or one if the number of voters is even.
func (v *view) promoteMissing() (Change, Why) {
	n := v.promotionStep()
	// Promote all n learners or none: an even voter count raises the quorum without improving fault tolerance. Also
	// require that the quorum survives if the new voters fail (see keepsQuorum), since demoting them would need a
	// quorum.
	if len(v.voters) >= v.target || len(v.standbys) < n || !keepsQuorum(v.voters, n) {
		return Change{}, nil
	}
	chosen := countZoneVotes(v.voters).pickPromoted(v.standbys, n)
	return Change{Promote: ids(chosen)}, aboutEach(chosen, func(m MemberState) event.Reason {
		return diagnose.Promoting(v.label(m), len(v.voters), v.target)
	})
}

// promoteOne promotes a requested voter, or any learner if the requests, Policy.MinCopies or a restore call for one,
// even if that makes the voter count even. This includes going from one voter to two. The quorum then needs both, but
// the operator expects every write on both disks.
func (v *view) promoteOne() (Change, Why) {
	standbys := where(v.standbys, hasData)
	anyLearnerWillDo := (v.regrowing() || v.lacksFounder()) && !v.moving() || v.copiesAfter(Change{}) < v.policy.MinCopies
	if !anyLearnerWillDo {
		standbys = where(standbys, v.votesAtOnce)
	}
	if len(standbys) == 0 || len(v.voters) > 1 && !keepsQuorum(v.voters, 1) {
		return Change{}, nil
	}
	chosen := countZoneVotes(v.voters).pickPromoted(standbys, 1)
	return Change{Promote: ids(chosen)}, aboutEach(chosen, func(m MemberState) event.Reason {
		return diagnose.Promoting(v.label(m), len(v.voters), max(min(v.requested, v.memberCount), len(v.voters)+1))
	})
}

// promotionStep returns how many learners to promote at once, so that the number
// of voters is odd afterwards.
func (v *view) promotionStep() int { return 1 + len(v.voters)%2 }

// maxVoters returns the number of voters that the policy wants if there are enough members.
func (v *view) maxVoters() int {
	return max(Target(v.policy.TargetVoters, v.policy), v.policy.MinVoters)
}

// hasSurplus reports whether there are more voters than the operator wants.
//
// An even voter count is not a surplus if it is within Policy.TargetVoters. For example, after one of five voters is
// removed, the other four stay, because three would store fewer copies of each write. But a cluster founded with an
// even count does have a surplus, until an operator changes its voters. A pair of voters with data is never reduced.
func (v *view) hasSurplus() bool {
	if v.hasUselessVoter() {
		return true
	}
	if len(v.voters) <= max(2, v.target, v.requested|1) {
		return false
	}
	requested := slices.ContainsFunc(v.voters, func(m MemberState) bool { return m.Member.Wanted == cluster.Voter })
	// A learner that could vote is a founder that lost its vote, for example because it is dead.
	noneDemoted := countMembers(where(v.Members, v.policy.counts)) == len(v.voters)
	asFounded := v.Size == 0 && len(v.Removed) == 0 && !requested && noneDemoted
	return asFounded || len(v.voters) > Target(v.policy.TargetVoters, v.policy)
}

// demoteSurplus demotes all surplus voters in one change.
func (v *view) demoteSurplus() (Change, Why) {
	if !v.hasSurplus() {
		return Change{}, nil
	}
	left := max(v.target, v.minVoters|1, v.requested|1) // odd
	var chosen []MemberState
	if len(v.voters) > left && v.policy.MinCopies >= left && countActive(v.voters) == len(v.voters) {
		chosen = where(v.voters, hasNoData) // all remaining voters need the data
	}
	// Choose the other voters to demote. pickDemoted takes unresponsive voters first, so the responding voters remain a
	// majority.
	rest := without(v.voters, chosen)
	chosen = append(chosen, countZoneVotes(rest).pickDemoted(rest, v.Leader, len(rest)-left)...)
	return Change{Demote: ids(chosen)}, aboutEach(chosen, func(m MemberState) event.Reason {
		return diagnose.Demoting(v.label(m), len(v.voters), v.target)
	})
}
