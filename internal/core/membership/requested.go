package membership

import (
	"cmp"
	"math"

	"github.com/musterhq/muster/cluster"
)

// A requested voter is a member that an operator has added or promoted as a voter, as in etcd. With [Policy.AllVote],
// every member is one. The operator expects each write on a majority of these disks, so such a member gets its vote
// even if the number of voters is then even, or above the default target. Only Policy.TargetVoters limits that.
//
// Only the leader plans. So members of releases that plan differently still apply the same changes.

// isRequested reports whether m is a requested voter. m may still be a learner.
func (p Policy) isRequested(m cluster.Member) bool {
	requested := m.Wanted == cluster.Voter || p.AllVote && m.Wanted != cluster.Learner
	return requested && m.NodeRole.MayLead() && p.votesIn(m.Zone)
}

// requestLimit returns the number of voters up to which requested voters are promoted.
func (p Policy) requestLimit() int {
	return (cmp.Or(p.TargetVoters, math.MaxInt32) - 1) | 1 // odd
}

// hasRequested reports whether the operator chooses the voters, because one of ms is a requested voter.
func (p Policy) hasRequested(ms []MemberState) bool {
	_, ok := first(ms, func(m MemberState) bool { return p.isRequested(m.Member) })
	return ok || p.AllVote
}

// votesAtOnce reports whether learner m is a requested voter for which the cluster has room. It doesn't wait for
// Policy.StabilityTicks, because the operator expects it to vote as soon as it serves.
func (v *view) votesAtOnce(m MemberState) bool {
	return v.policy.isRequested(m.Member) && len(v.voters) < v.requestLimit && !v.moving()
}
