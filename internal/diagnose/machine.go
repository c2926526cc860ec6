package diagnose

import (
	"slices"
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

// Why returns a reason if the hashes differ. It names the members that differ from a majority of
// those that were compared.
func (c Comparison) Why(all *cluster.Membership) (_ Reason, differs bool) {
	count := map[uint64]int{}
	for _, sum := range c.Sums {
		count[sum]++
	}
	if len(count) < 2 {
		return Reason{}, false
	}
	var odd, majority []string
	var oddID cluster.NodeID
	for id, sum := range c.Sums {
		m, _ := all.Member(id)
		if 2*count[sum] > len(c.Sums) {
			majority = append(majority, m.Name)
		} else {
			odd, oddID = append(odd, m.Name), id
		}
	}
	slices.Sort(odd)
	slices.Sort(majority)
	if len(majority) == 0 {
		return StateDiffersNoMajority(odd, c.Index), true
	}
	if len(odd) > 1 {
		oddID = 0
	}
	return About(oddID, "", StateDiffers(odd, majority, c.Index)), true
}
