package membership

import (
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// isDead reports whether a voter has been silent for so long that a learner should
// replace it. A leader with a stalled disk is never dead: it can be demoted only after
// it has transferred leadership.
func (v *view) isDead(m MemberState) bool {
	return !m.Active && m.Member.ID != v.Leader && v.policy.DeadTicks > 0 && m.SilentTicks >= v.policy.DeadTicks
}

func (v *view) dead() []MemberState { return where(v.voters, v.isDead) }

// replaceVoters promotes ready learners in place of voters that are dead or have lost their disk, in a single change.
// This is safe even if all new voters fail: the voter count stays the same, and the remaining active voters already
// form a majority.
func (v *view) replaceVoters() (Change, Why) {
	var c Change
	var why Why
	var used []MemberState
	zones := countZoneVotes(v.voters)
	for {
		best, ok := v.bestReplacement(zones, used)
		if !ok {
			break
		}
		zones[zone(best.out)]--
		zones[zone(best.in)]++
		used = append(used, best.out, best.in)
		// Promote and demote in the same change. With the promotion alone, three voters would become four with one of
		// them dead, and a failure of the new voter would cost the quorum.
		c.Promote = append(c.Promote, best.in.Member.ID)
		c.Demote = append(c.Demote, best.out.Member.ID)
		why = append(why, v.whySwap(best)...)
	}
	return c, why
}

// bestReplacement picks a voter that is dead or has lost its disk, and a learner to replace it, skipping members that
// are already used. It prefers the swap that best spreads the voters across zones. On a tie, it prefers to replace a
// voter with the same node on a new disk.
func (v *view) bestReplacement(zones zoneVotes, used []MemberState) (best swap, found bool) {
	for _, out := range without(v.voters, used) {
		if !v.replacementReady(out) && !v.isDead(out) {
			continue
		}
		for _, in := range without(v.substitutes(out), used) {
			if hasNoData(in) && slices.ContainsFunc(used, hasNoData) {
				continue // a change moves the vote of a member without data at most once
			}
			s := swap{out, in}
			gain := zones.gain(s) - zones.gain(best)
			if !found || gain > 0 || gain == 0 && s.withinPair() && !best.withinPair() {
				best, found = s, true
			}
		}
	}
	return best, found
}

// demoteDead shrinks the quorum by demoting dead voters that no learner can replace. For example, demoting two of five
// voters shrinks the quorum from three to two. The number of voters never drops below the size that the operator asked
// for (see Size).
func (v *view) demoteDead() (Change, Why) {
	dead := v.dead()
	// Keep at least v.size voters. Otherwise each failure would shrink the quorum, until writes were stored on one
	// disk.
	n := min(len(dead), len(v.voters)-v.size)
	// If an even number of voters would remain, let one dead voter keep its vote until it is due for removal. This
	// costs nothing, since five voters need the same quorum as four, and if the voter comes back, it counts toward the
	// quorum immediately.
	if left := len(v.voters) - n; left%2 == 0 && (left < minSize || len(where(dead, v.silentTooLong)) < len(dead)) {
		n--
	}
	if n <= 0 || !v.knowsSize() {
		return Change{}, nil
	}
	chosen := countZoneVotes(v.voters).pickDemoted(dead, v.Leader, n)
	return Change{Demote: ids(chosen)}, aboutEach(chosen, func(m MemberState) event.Reason {
		return diagnose.DemotingDead(v.label(m), v.absence(m))
	})
}

// whySwap explains why a learner is replacing a voter. It returns one reason per member.
func (v *view) whySwap(s swap) Why {
	in, out := v.label(s.in), v.label(s.out)
	if wiped(s.out, s.in) {
		return Why{about(s.in, diagnose.SwappingWiped(in, out)), about(s.out, diagnose.SwappingWipedOut(out, in))}
	}
	return Why{about(s.in, diagnose.ReplacingDead(in, out)), about(s.out, diagnose.ReplacingDeadOut(out, v.absence(s.out), in))}
}
