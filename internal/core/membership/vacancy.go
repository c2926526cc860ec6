package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// A cluster has a vacancy if a removal has left an even number of voters, or if a voter has lost its disk. Until the
// vacancy is filled, the cluster tolerates one failure fewer than its size suggests. So a learner fills it without
// first having to prove stable. That is safe because the promotion doesn't enlarge the quorum.

// fillsVacancy reports whether the learner m would take the place of a voter that was removed or has lost its disk.
// Such a promotion doesn't raise the quorum.
func (v *view) fillsVacancy(m MemberState) bool {
	if old, ok := find(v.voters, m.Member.Replaces); ok {
		return v.mayReplace(m, old) && v.mayVote(m, old.Member.ID)
	}
	return len(v.voters)%2 == 0 && len(v.voters) < v.target && !v.blockedByPair(m, 0) && v.mayVote(m, 0)
}

// DueToVote returns the learners that can take the place of a removed or wiped voter, and need only catch up to be
// promoted. It uses only replicated state, so any member can call it.
func DueToVote(all *replicated.Membership, p Policy) []cluster.NodeID {
	paired := slices.ContainsFunc(all.Members, func(m cluster.Member) bool { return m.Replaces != 0 })
	if all.Policy.Paused != "" || len(all.Voters())%2 == 1 && !paired {
		return nil
	}
	var s State
	for _, m := range all.Members {
		s.Members = append(s.Members, MemberState{Member: m})
	}
	v := newView(s, p)
	return ids(where(v.learners, func(m MemberState) bool {
		return m.Member.Wanted != cluster.Learner && v.fillsVacancy(m)
	}))
}
