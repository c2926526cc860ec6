package membership

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
)

// spreadZones demotes a voter in a zone with many voters, and promotes a learner in a zone with fewer. It also replaces
// a voting witness with a learner that has data, if the zones stay as well balanced. It does nothing while votes are
// moving into Policy.VoterZones, or while other promotions are expected.
func (v *view) spreadZones() (Change, Why) {
	s, ok := v.bestZoneSwap()
	if !ok || v.moving() || !v.promotionsDone() {
		return Change{}, nil
	}
	c, zones := s.change(), countZoneVotes(v.voters)
	if zones.spreadGain(s) == 0 {
		return c, Why{
			about(s.in, diagnose.ReplacingWitness(v.label(s.in), name(s.out))),
			about(s.out, diagnose.ReplacingWitnessOut(v.label(s.out), name(s.in))),
		}
	}
	votes := zones[zone(s.out)]
	return c, Why{
		about(s.in, diagnose.SpreadingZones(v.label(s.in), name(s.out), zoneText(s.out), votes, len(v.voters))),
		about(s.out, diagnose.SpreadingZonesOut(v.label(s.out), zoneText(s.out), votes, len(v.voters), name(s.in))),
	}
}

// promotionsDone reports whether there is no need to wait for more learners to become promotable: either the cluster
// has its target number of voters, or all active candidates are ready.
func (v *view) promotionsDone() bool {
	return len(v.voters) >= v.target || !slices.ContainsFunc(v.learners, func(m MemberState) bool {
		return m.Active && v.mayVote(m, m.Member.Replaces) && v.promotionBlocker(m) != ""
	})
}

// bestZoneSwap returns the voter-learner swap that best balances the voters across zones, or false if no swap helps. It
// considers only swaps that leave a quorum even if the new voter fails.
func (v *view) bestZoneSwap() (best swap, found bool) {
	zones := countZoneVotes(v.voters)
	// Never demote the leader, so that balancing the voters across zones causes no election.
	for _, out := range without(v.voters, []MemberState{v.leader()}) {
		// Balancing the zones is optional, so skip a swap that would make the quorum depend on the new voter.
		if !keepsQuorum(without(v.voters, []MemberState{out}), 1) {
			continue
		}
		var lost cluster.NodeID
		if v.isDead(out) || v.replacementReady(out) {
			lost = out.Member.ID
		}
		for _, in := range v.candidates(out.Member.ID, lost) {
			s := swap{out, in}
			better := cmp.Or(zones.gain(best)-zones.gain(s), compareActive(out, best.out), compareForDemotion(out, best.out)) < 0
			// Skip a swap of a voter and a learner that improves nothing. Otherwise votes would move back and forth
			// between equally good zones for ever.
			if zones.gain(s) > 0 && (!found || better) && v.keepsCopies(s.change()) {
				best, found = s, true
			}
		}
	}
	return best, found
}

// improvesZones reports whether swapping learner m with some voter would spread the voters more evenly over the zones,
// without violating Policy.MinCopies.
func (v *view) improvesZones(m MemberState) bool {
	zones := countZoneVotes(v.voters)
	_, ready := find(v.standbys, m.Member.ID)
	return ready && slices.ContainsFunc(v.voters, func(out MemberState) bool {
		s := swap{out, m}
		return out.Member.ID != v.Leader && zones.spreadGain(s) > 0 && v.keepsCopies(s.change())
	})
}

// zoneWithHalf returns a zone that holds at least half of the votes, and its vote count, or "". Losing such a zone
// loses the quorum.
func (v *view) zoneWithHalf() (string, int) {
	zones := countZoneVotes(v.voters)
	for _, m := range v.voters {
		if n := zones[zone(m)]; m.Member.Zone != "" && len(v.voters) > 2 && 2*n >= len(v.voters) {
			return m.Member.Zone, n
		}
	}
	return "", 0
}

// zoneVotes counts the voters in each zone. The lower the sum of the squared counts, the more evenly the voters are
// spread. Each rebalancing swap lowers that sum, so rebalancing terminates.
type zoneVotes map[string]int

func countZoneVotes(voters []MemberState) zoneVotes {
	z := zoneVotes{}
	for _, m := range voters {
		z[zone(m)]++
	}
	return z
}

// zone returns the name of m's zone. If m has no zone configured, it returns a name
// unique to m, because m is assumed to fail independently.
func zone(m MemberState) string {
	if m.Member.Zone != "" {
		return m.Member.Zone
	}
	return "\x00" + m.Member.ID.String()
}

// swap is a voter to demote (out) and the learner to promote in its place (in).
type swap struct{ out, in MemberState }

func (s swap) change() Change {
	return Change{Promote: []cluster.NodeID{s.in.Member.ID}, Demote: []cluster.NodeID{s.out.Member.ID}}
}

// gain returns a score for swapping a voter with a learner, which is positive if the swap is an improvement. Spreading
// the voters evenly over the zones counts most. On a tie, a voter with data is better than a witness.
func (z zoneVotes) gain(s swap) int {
	return 2*z.spreadGain(s) + voteCost(s.out) - voteCost(s.in)
}

// spreadGain returns how much s evens out the voters across zones, measured as the decrease in the sum of squared
// per-zone voter counts.
func (z zoneVotes) spreadGain(s swap) int {
	if zone(s.out) == zone(s.in) {
		return 0
	}
	return 2*(z[zone(s.out)]-z[zone(s.in)]) - 2
}

// pickPromoted picks n of the candidates to become voters, each from the zone that
// has the fewest votes at that point. It updates z.
func (z zoneVotes) pickPromoted(candidates []MemberState, n int) []MemberState {
	var chosen []MemberState
	for len(chosen) < n {
		best := slices.MinFunc(without(candidates, chosen), func(a, b MemberState) int {
			return cmp.Or(cmp.Compare(z[zone(a)], z[zone(b)]), voteCost(a)-voteCost(b), cmp.Compare(a.Member.ID, b.Member.ID))
		})
		chosen = append(chosen, best)
		z[zone(best)]++
	}
	return chosen
}

// pickDemoted picks n of the voters to become learners: first silent or stopping ones, then
// those in the zones with the most votes, then those that lag most. It never picks
// the leader, so it may return fewer. It updates z.
func (z zoneVotes) pickDemoted(voters []MemberState, leader cluster.NodeID, n int) []MemberState {
	candidates := where(voters, func(m MemberState) bool { return m.Member.ID != leader })
	var chosen []MemberState
	for len(chosen) < min(n, len(candidates)) {
		best := slices.MinFunc(without(candidates, chosen), func(a, b MemberState) int {
			return cmp.Or(compareActive(a, b), cmp.Compare(z[zone(b)], z[zone(a)]), compareForDemotion(a, b))
		})
		chosen = append(chosen, best)
		z[zone(best)]--
	}
	return chosen
}

// compareActive sorts unresponsive members first, then stopping members, then the rest.
func compareActive(a, b MemberState) int {
	rank := func(m MemberState) int {
		switch {
		case !m.Active:
			return 0
		case m.Stopping:
			return 1
		}
		return 2
	}
	return rank(a) - rank(b)
}

// compareForDemotion orders voters by which to demote first: voters without data, then the one furthest behind, then
// the highest ID.
func compareForDemotion(a, b MemberState) int {
	return cmp.Or(voteCost(b)-voteCost(a), cmp.Compare(a.Match, b.Match), cmp.Compare(b.Member.ID, a.Member.ID))
}
