package membership

import (
	"cmp"
	"math"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/replicated"
)

// A requested voter is a member that an operator has added or promoted as a voter, as in etcd. With [Policy.AllVote],
// every member is one. The operator expects each write on a majority of these disks, so such a member gets its vote
// even if the number of voters is then even, or above the default target. Only Policy.TargetVoters limits that.
//
// Only the leader decides on membership changes. So members of 0.6.0, which lacks these rules, apply the same changes.

// isRequested reports whether m is a requested voter. m may still be a learner.
func (p Policy) isRequested(m cluster.Member) bool {
	requested := m.Wanted == cluster.Voter || p.AllVote && m.Wanted != cluster.Learner
	return requested && m.NodeRole.MayLead() && p.votesIn(m.Zone)
}

// requestLimit returns the number of voters up to which requested voters are promoted.
func (p Policy) requestLimit() int {
	return (cmp.Or(p.TargetVoters, math.MaxInt32) - 1) | 1 // odd
}

// requestedVoters returns how many voters the operator expects: the requested ones, in addition to the founders. It
// returns 0 if none of ms is a requested voter. founded is [replicated.Membership.Size].
//
// Nothing marks a founder. So after several founders were replaced, nodes that have joined by themselves may count in
// their place.
func (p Policy) requestedVoters(founded int, ms []MemberState) int {
	if p.AllVote {
		return p.requestLimit()
	}
	requested := where(ms, func(m MemberState) bool { return p.isRequested(m.Member) })
	if len(requested) == 0 {
		return 0
	}
	others := countMembers(without(ms, requested))
	switch {
	case founded == 1: // says nothing about the intended size; see knowsSize
		others = min(others, Target(others, p))
	case founded > 1:
		others = min(others, founded)
	}
	return min(countMembers(requested)+others, p.requestLimit())
}

// votesAtOnce reports whether learner m is a requested voter for which the cluster has room. It doesn't wait for
// Policy.StabilityTicks, because the operator expects it to vote as soon as it serves.
func (v *view) votesAtOnce(m MemberState) bool {
	return v.policy.isRequested(m.Member) && len(v.voters) < v.requested && !v.moving()
}

// lacksFounder reports whether the only voter is a requested one, although the operator expects more voters. That
// happens if the founder has passed its vote to that member.
func (v *view) lacksFounder() bool {
	return len(v.voters) == 1 && v.requested > 1 && v.voters[0].Member.Wanted == cluster.Voter
}

// preferRequested moves a vote to a requested voter from a voter that nobody has requested, such as a standby that took
// its place during a failure. It never spreads the voters worse over the zones, so spreadZones doesn't undo it.
func (v *view) preferRequested() (Change, Why) {
	if v.requested == 0 || v.moving() || len(v.voters) >= v.requestLimit || countActive(v.voters) < len(v.voters) {
		return Change{}, nil
	}
	zones := countZoneVotes(v.voters)
	others := where(v.voters, func(m MemberState) bool { return !v.policy.isRequested(m.Member) })
	for _, out := range countZoneVotes(v.voters).pickDemoted(others, v.Leader, 1) {
		kept := without(v.voters, []MemberState{out})
		for _, in := range v.standbys {
			if v.policy.isRequested(in.Member) && zones.gain(swap{out, in}) >= 0 && len(kept) > 1 && keepsQuorum(kept, 1) {
				why := Why{
					about(in, diagnose.PromotingRequested(v.label(in), v.label(out))),
					about(out, diagnose.DemotingForRequested(v.label(out), v.label(in))),
				}
				return Change{Promote: []cluster.NodeID{in.Member.ID}, Demote: []cluster.NodeID{out.Member.ID}}, why
			}
		}
	}
	return Change{}, nil
}

// InheritsRequest returns a learner that replaces a requested voter and is not requested itself, or 0. The leader
// records the request for that learner.
func InheritsRequest(all *replicated.Membership) cluster.NodeID {
	for _, m := range all.Members {
		if old, _ := all.Member(m.Replaces); m.Role == cluster.Learner && m.Wanted == 0 && old.Wanted == cluster.Voter {
			return m.ID
		}
	}
	return 0
}
