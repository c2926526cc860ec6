package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// A witness has no data. So at most one witness votes, and never without a voter that has the data. It votes only
// if it makes the number of voters odd, or spreads them better over the zones. A read replica never votes.

func isWitness(m MemberState) bool { return m.Member.IsWitness() }

func hasData(m MemberState) bool { return !m.Member.IsWitness() }

// mayVote reports whether the zone and the node role of the learner m let it vote in place of the voter with the ID
// out, which may be 0.
func (v *view) mayVote(m MemberState, out cluster.NodeID) bool {
	if !v.policy.inZones(m) && !v.healsOldRegion(m, out) {
		return false
	}
	if isWitness(m) {
		return !slices.ContainsFunc(v.voters, func(o MemberState) bool { return isWitness(o) && o.Member.ID != out })
	}
	return m.Member.NodeRole != cluster.ReadReplica
}

// withOneWitness returns ms without all witnesses after the first, so that no change promotes two.
func withOneWitness(ms []MemberState) []MemberState {
	one, _ := first(ms, isWitness)
	return where(ms, func(m MemberState) bool { return hasData(m) || m.Member.ID == one.Member.ID })
}

// hasLoneWitness reports whether a witness and one other member are the only voters, and no third can follow. The
// witness then adds no copy and survives no failure, but its own failure would stop the cluster.
func (v *view) hasLoneWitness() bool {
	return len(v.voters) == 2 && v.target == 1 && slices.ContainsFunc(v.voters, isWitness)
}

// witnessCost returns 1 for a witness, and 0 for a member with data. Of two members that are equal otherwise, the one
// with the lower cost should vote.
func witnessCost(m MemberState) int {
	if isWitness(m) {
		return 1
	}
	return 0
}

// whyTwoVoters returns a reason if the cluster has two voters with data, and no member that could become a third.
func (v *view) whyTwoVoters() Why {
	if len(v.voters) != 2 || v.memberCount != 2 || slices.ContainsFunc(v.voters, isWitness) {
		return nil
	}
	return Why{diagnose.TwoVoters(sortedNames(v.voters))}
}

// isCurrentCopy reports whether the voter m works and has all acknowledged writes.
func isCurrentCopy(m MemberState) bool { return hasData(m) && m.Active && !m.Lacking }

// whyDegraded returns a reason if the voters with current data are no quorum, or are too few for min-copies.
// It serves only [Forecast]. For the actual state of the cluster, package replica computes the same reason.
func (v *view) whyDegraded() []event.Reason {
	quorum, copies, least := majority(len(v.voters)), len(where(v.voters, isCurrentCopy)), v.policy.MinCopies
	if countActive(v.voters) < quorum || copies == 0 || copies >= max(quorum, least) {
		return nil
	}
	lacking := sortedNames(where(v.voters, func(m MemberState) bool { return hasData(m) && !isCurrentCopy(m) }))
	return []event.Reason{diagnose.Degraded(copies, lacking, copies < least, least)}
}

func sortedNames(ms []MemberState) (names []string) {
	for _, m := range ms {
		names = append(names, name(m))
	}
	slices.Sort(names)
	return names
}
