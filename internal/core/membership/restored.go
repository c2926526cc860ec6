package membership

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// A restored cluster begins with the policy of the original, and with the original's number of voters as its size. It
// may have fewer founders than that, because a backup need not be restored on every node. The planner then promotes the
// nodes that join until the size is reached, even if that is an even number.

// Safeguards returns the policy and the number of voters that a cluster keeps if it is restored from the cluster m.
func Safeguards(m *replicated.Membership) cluster.Safeguards {
	s := cluster.Safeguards{Cluster: m.Cluster, Policy: m.Clone().Policy}
	if n := len(m.Outcomes); n > 0 {
		s.Index = m.Outcomes[n-1].Index
	}
	// The size counts too, because m may itself be a restored cluster that has not grown back yet.
	s.Voters = max(len(m.Voters()), min(m.Size, PolicyOf(m.Policy, 1).voterLimit()))
	for _, mem := range m.Members {
		if mem.Role == cluster.Voter && !mem.NodeRole.StoresData() {
			s.Voters-- // a witness is not restored
		}
	}
	return s
}

// regrowing reports whether a restored cluster has fewer voters than the original had.
func (v *view) regrowing() bool {
	return v.Restored && len(v.voters) < min(v.Size, v.policy.TargetVoters)
}

// completesRestore reports whether c only promotes voters that a restored cluster still lacks. Such a change is made
// even during a pause, because a pause that came with the policy was meant for the original's members.
func (v *view) completesRestore(c Change) bool {
	return v.regrowing() && len(v.voters) < v.size && len(c.Promote) > 0 && len(c.Demote)+len(c.Remove) == 0
}

// LacksSecondVoter reports whether the restored cluster m has only one voter, although the original had more, and the
// policy doesn't say how many copies are enough.
func LacksSecondVoter(m *replicated.Membership, p Policy) bool {
	return m.Size > 1 && len(m.Voters()) == 1 && p.MinCopies == 0 && Size(m, p) > 1
}
