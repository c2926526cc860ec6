package diagnose

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// Backlog describes the commands that wait for a slow state machine.
type Backlog struct {
	Commands int
	Cost     time.Duration // time for one command
}

// Comparison holds the hashes of some members' states at one log index.
type Comparison struct {
	Index uint64
	Sums  map[cluster.NodeID]uint64
}

// whyMachine returns the reasons about a state machine that is slow, or differs between members.
func whyMachine(s *State) (out []event.Reason) {
	if r, differs := s.Comparison.Why(&s.Membership); differs {
		out = append(out, r)
	}
	if b := s.Backlog; b != nil && s.ApplyStalled == 0 && s.DiskFull == nil {
		cost := b.Cost.Round(time.Microsecond).String()
		out = append(out, About(s.Status.Self.ID, "", ApplySlow(cost, b.Commands)))
	}
	return out
}

// Among returns a copy of c without the nodes that are no longer members.
func (c Comparison) Among(all *cluster.Membership) Comparison {
	c.Sums = maps.Clone(c.Sums)
	maps.DeleteFunc(c.Sums, func(id cluster.NodeID, _ uint64) bool { _, ok := all.Member(id); return !ok })
	return c
}

// split returns the members that have the hash of a majority of those compared, and the others.
func (c Comparison) split() (majority, odd []cluster.NodeID) {
	count := map[uint64]int{}
	for _, sum := range c.Sums {
		count[sum]++
	}
	for id, sum := range c.Sums {
		if 2*count[sum] > len(c.Sums) {
			majority = append(majority, id)
		} else {
			odd = append(odd, id)
		}
	}
	return majority, odd
}

// Outvoted reports whether a member's hash differs from that of a majority.
func (c Comparison) Outvoted(id cluster.NodeID) bool {
	majority, odd := c.split()
	return len(majority) > 0 && slices.Contains(odd, id)
}

// Settles reports whether c says at least as much as an earlier comparison about the members that
// differed then.
func (c Comparison) Settles(earlier Comparison) bool {
	_, differed := earlier.split()
	if slices.ContainsFunc(differed, func(id cluster.NodeID) bool { _, ok := c.Sums[id]; return !ok }) {
		return false
	}
	majority, _ := c.split()
	return len(differed) == 0 || len(majority) > 1 || len(c.Sums) >= len(earlier.Sums)
}

// Why returns a reason if the hashes differ. It names the members that differ from a majority of
// those that were compared.
func (c Comparison) Why(all *cluster.Membership) (_ Reason, differs bool) {
	majorityIDs, oddIDs := c.split()
	if len(oddIDs) == 0 {
		return Reason{}, false
	}
	var majority, odd, missing []string
	for _, m := range slices.SortedFunc(slices.Values(all.Members), func(a, b cluster.Member) int { return strings.Compare(a.Name, b.Name) }) {
		switch {
		case slices.Contains(majorityIDs, m.ID):
			majority = append(majority, m.Name)
		case slices.Contains(oddIDs, m.ID):
			odd = append(odd, m.Name)
		default:
			missing = append(missing, m.Name)
		}
	}
	switch {
	case len(majority) == 0 && len(missing) > 0:
		return StateDiffersUndecided(odd, c.Index, missing), true
	case len(majority) == 0:
		return StateDiffersNoMajority(odd, c.Index), true
	case len(odd) == 1:
		return About(oddIDs[0], "", StateDiffers(odd, majority, c.Index)), true
	}
	return StateDiffers(odd, majority, c.Index), true
}
