package membership

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// removeUnseen removes learners that have not responded since they were added, once
// join-expiry has passed.
func (v *view) removeUnseen() (Change, Why) {
	gone := where(v.learners, func(m MemberState) bool {
		// Unseen is set only by the leader that added the learner, so a learner that has ever responded never expires
		// here.
		return m.Unseen && !m.Active && v.policy.LearnerExpiryTicks > 0 && m.SilentTicks >= v.policy.LearnerExpiryTicks
	})
	return Change{Remove: ids(gone)}, aboutEach(gone, func(m MemberState) event.Reason {
		return diagnose.LearnerExpired(v.label(m), v.span(m.SilentTicks))
	})
}

// removeDead removes learners that have been silent for too long, if there are
// enough voters without them and all voters are active. A removal can't be undone,
// so Plan tries promotions and demotions first.
func (v *view) removeDead() (Change, Why) {
	// While a voter is missing, a silent learner that returns may be the quickest replacement. A removed one can't
	// return.
	if len(v.voters) < v.target || countActive(v.voters) < len(v.voters) {
		return Change{}, nil
	}
	var gone []MemberState
	for _, m := range v.learners {
		// Check the learners together: each may be dispensable alone while all of them are not.
		if v.silentTooLong(m) && !v.neededForTarget(append(gone, m)) {
			gone = append(gone, m)
		}
	}
	return Change{Remove: ids(gone)}, aboutEach(gone, func(m MemberState) event.Reason {
		return diagnose.RemovingDead(v.label(m), v.absence(m))
	})
}

func (v *view) silentTooLong(m MemberState) bool {
	return !m.Active && v.policy.RemoveTicks > 0 && m.SilentTicks >= v.policy.RemoveTicks
}

// neededForTarget reports whether removing the given members would lower the target
// number of voters to less than the current number. The target depends on the number
// of members.
func (v *view) neededForTarget(gone []MemberState) bool {
	target := Target(countMembers(without(v.Members, gone)), v.policy)
	return target < v.target && target < len(v.voters)
}
