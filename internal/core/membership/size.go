package membership

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// The size of a cluster is the number of voters that its operator has asked for, in the setting "floor" or
// "target-voters". Without those settings it is the number of voters with which the cluster was founded, plus the
// requested voters (requested.go). While machines are being replaced, the cluster may have more voters than its size.
// It shrinks back when the extra members have gone, and never goes below its size automatically.

// minSize is the smallest number of voters that survives a failure.
const minSize = 3

// Size returns the number of voters that the operator has asked for, in the policy or when founding the cluster.
func Size(m *replicated.Membership, p Policy) int {
	var counted []MemberState
	for _, mem := range m.Members {
		if ms := (MemberState{Member: mem}); p.counts(ms) {
			counted = append(counted, ms)
		}
	}
	return size(m.Size, len(m.Voters()), len(counted), p.requestedVoters(m.Size, counted), p)
}

// size implements [Size]. recorded is [replicated.Membership.Size], voters is the current number of voters, counted is the
// number of members that vote or are in Policy.VoterZones, and requested is the result of Policy.requestedVoters.
func size(recorded, voters, counted, requested int, p Policy) int {
	if recorded == 0 {
		recorded = voters | 1 // no member has joined yet
	} else if requested > 0 {
		recorded = max(recorded, min(requested, voters)|1)
	}
	if len(p.VoterZones) > 0 {
		recorded = min(recorded, counted) // the founders may have been in both regions
	}
	return cmp.Or(p.MinVoters, p.TargetVoters, max(recorded, minSize))
}

// knowsSize reports whether the operator has indicated how many voters the cluster should have. Founding the cluster
// with a single node is no such indication, because any number of members may join later.
func (v *view) knowsSize() bool { return v.Size != 1 || v.policy.MinVoters > 0 }

// copiesAfter returns how many voters would store the data after change c. Witnesses store none.
func (v *view) copiesAfter(c Change) int {
	return len(where(v.Members, func(m MemberState) bool {
		id := m.Member.ID
		stays := m.Member.Role == cluster.Voter && !slices.Contains(c.Demote, id) && !slices.Contains(c.Remove, id)
		return hasData(m) && (stays || slices.Contains(c.Promote, id))
	}))
}

// keepsCopies reports whether c leaves enough voters that store data: Policy.MinCopies, or the current number if lower.
func (v *view) keepsCopies(c Change) bool {
	return v.copiesAfter(c) >= min(v.policy.MinCopies, v.copiesAfter(Change{}))
}

// ExpectsCopies reports whether a cluster is meant to store each write on more than one disk. It returns false if
// target-voters is 1. Otherwise it returns true if the cluster was founded with several members, has removed a member,
// has a witness or voter zones, or was restored.
func ExpectsCopies(m *replicated.Membership, p cluster.Policy, restored bool) bool {
	candidates, witness := 0, false
	for _, mem := range m.Members {
		if witness = witness || !mem.NodeRole.StoresData(); mem.NodeRole.MayLead() {
			candidates++
		}
	}
	hadMore := len(m.Removed) > 0 || m.Size != 1 && candidates > 1 // Size is 0 while all members are founders
	return p.TargetVoters != 1 && (hadMore || witness || restored || len(p.VoterZones) > 0)
}

// CheckPolicy validates a policy change. It returns an error if the members can't satisfy the VoterZones of the new
// policy p, or if p allows fewer voters than its MinCopies. MinCopies may exceed the number of members: a set-up script
// sets it before the others join, and writes are refused until they have.
func CheckPolicy(members []cluster.Member, before, p cluster.Policy) error {
	if err := checkZones(members, before, p); err != nil {
		return err
	}
	limit := PolicyOf(p, 1).voterLimit()
	if p.MinCopies <= max(1, before.MinCopies) && limit >= PolicyOf(before, 1).voterLimit() {
		return nil // the change makes min-copies no harder to keep
	}
	if p.MinCopies > limit {
		return fmt.Errorf("min-copies %d needs more voters than target-voters (%d)", p.MinCopies, limit)
	}
	return nil
}
