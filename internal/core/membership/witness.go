package membership

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/replicated"
)

// A witness is a member without data. At most one witness votes, and only alongside a voter that has data. It gets a
// vote only if that makes the voter count odd or spreads the voters more evenly across zones.

func hasNoData(m MemberState) bool { return !hasData(m) }

func hasData(m MemberState) bool { return m.Member.NodeRole.StoresData() }

// mayVote reports whether learner m's zone and role (such as witness or read replica) allow it to become a voter. out
// is the ID of the voter that m would replace, or 0.
func (v *view) mayVote(m MemberState, out cluster.NodeID) bool {
	if !v.policy.inZones(m) && !v.healsOldRegion(m, out) {
		return false
	}
	otherWithoutData := func(o MemberState) bool { return hasNoData(o) && o.Member.ID != out }
	return m.Member.NodeRole.MayVote() && (hasData(m) || !slices.ContainsFunc(v.voters, otherWithoutData))
}

// atMostOneWithoutData returns ms with all but the first witness removed, so that no change promotes two witnesses.
func atMostOneWithoutData(ms []MemberState) []MemberState {
	one, _ := first(ms, hasNoData)
	return where(ms, func(m MemberState) bool { return hasData(m) || m.Member.ID == one.Member.ID })
}

// hasUselessVoter reports whether the only voters are a data node and a witness, and no member could become a third
// voter. The witness's vote then only does harm: the cluster stops if either of the two fails.
func (v *view) hasUselessVoter() bool {
	return len(v.voters) == 2 && v.target == 1 && slices.ContainsFunc(v.voters, hasNoData)
}

// voteCost breaks ties between candidates for voter; the lower cost wins. It returns 0 for a member that stores data,
// and 1 otherwise.
func voteCost(m MemberState) int {
	if hasNoData(m) {
		return 1
	}
	return 0
}

// whyTwoVoters returns a warning if the cluster has two voters, neither a witness, and no candidate for a third.
func (v *view) whyTwoVoters() Why {
	if len(v.voters) != 2 || v.memberCount != 2 || slices.ContainsFunc(v.voters, hasNoData) {
		return nil
	}
	return Why{diagnose.TwoVoters(sortedNames(v.voters))}
}

// isCurrentCopy reports whether voter m is active and stores all acknowledged writes.
func isCurrentCopy(m MemberState) bool { return hasData(m) && m.Active && !m.Lacking }

// whyDegraded returns a warning if the voters with up-to-date data are fewer than a quorum or than Policy.MinCopies,
// or if one is left where [ExpectsCopies] wants more. For the real cluster, package replica computes the same warning.
// size is [replicated.Membership.Size] as it would be after the assumed joins.
func (x *simulation) whyDegraded(size int) []event.Reason {
	v := newView(x.State, x.policy)
	quorum, copies, least := majority(len(v.voters)), len(where(v.voters, isCurrentCopy)), v.policy.MinCopies
	all := replicated.Membership{Members: x.assumedMembers(nil), Size: size, Removed: make([]cluster.Tombstone, len(x.Removed))}
	alone := copies == 1 && ExpectsCopies(&all, x.settings, false)
	if countActive(v.voters) < quorum || copies == 0 || copies >= max(quorum, least) && !alone {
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
