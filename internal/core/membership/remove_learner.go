package membership

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// removeUnseen removes learners that have never responded, once Policy.LearnerExpiryTicks have passed.
func (v *view) removeUnseen() (Change, Why) {
	gone := where(v.learners, func(m MemberState) bool {
		// Only the leader that added a learner marks it Unseen. A later leader never removes it by this rule, because
		// the learner may have responded to an earlier leader.
		return m.Unseen && !m.Active && v.policy.LearnerExpiryTicks > 0 && m.SilentTicks >= v.policy.LearnerExpiryTicks
	})
	return Change{Remove: ids(gone)}, aboutEach(gone, func(m MemberState) event.Reason {
		return diagnose.LearnerExpired(v.label(m), v.span(m.SilentTicks))
	})
}

// removeDead removes learners that have been silent for too long. A removal can't be undone,
// so Plan tries promotions and demotions first.
func (v *view) removeDead() (Change, Why) {
	if v.lacksVoter() {
		return Change{}, nil
	}
	gone := where(v.learners, func(m MemberState) bool { return v.silentTooLong(m) && !v.keptAsStandby(m) })
	return Change{Remove: ids(gone)}, aboutEach(gone, func(m MemberState) event.Reason {
		return diagnose.RemovingDead(v.label(m), v.absence(m))
	})
}

func (v *view) silentTooLong(m MemberState) bool {
	return !m.Active && v.isRemovable(m) && m.SilentTicks >= v.policy.RemoveTicks
}

// isRemovable reports whether the policy limits how long m may be silent.
func (v *view) isRemovable(m MemberState) bool {
	return v.policy.RemoveTicks > 0 && (!v.policy.KeepLearners || m.Member.Wanted != cluster.Learner)
}

// lacksVoter reports whether a voter is unresponsive, or fewer than Policy.MinCopies voters store data. Unresponsive
// learners are then kept, because one that comes back may be the quickest replacement.
func (v *view) lacksVoter() bool {
	return countActive(v.voters) < len(v.voters) || v.copiesAfter(Change{}) < v.policy.MinCopies
}
