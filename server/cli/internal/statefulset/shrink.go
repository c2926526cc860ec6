package statefulset

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// surplus reports whether the named member must be removed because the StatefulSet no
// longer includes its pod. Scaling to zero only stops the cluster, and removes no member.
func surplus(set, name string, want ordinals) bool {
	n := ordinal(set, name)
	return want.replicas > 0 && n >= 0 && !want.contains(n)
}

// shrink removes the members whose pods the StatefulSet no longer includes, one by one, for as long as m leads.
func (p *Pod) shrink(ctx context.Context, m Member) error {
	for st := m.Status(); st.Leader == st.Self.ID; st = m.Status() {
		want, err := p.api.ordinals(ctx, p.set)
		if err != nil {
			return err
		}
		s, err := nextStep(m.Status(), p.set, want)
		if err != nil || s == (step{}) {
			return err
		}
		if err := s.apply(ctx, m); err != nil {
			return fmt.Errorf("shrink to %d members: %w", want.replicas, err)
		}
	}
	return nil
}

// step is one change in scaling down: a leadership transfer or a member's removal. The zero value means no change.
type step struct {
	lead, remove cluster.NodeID
	fewerVoters  bool // too few members remain to keep the number of voters
}

func (s step) apply(ctx context.Context, m Member) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch {
	case s.lead != 0:
		return m.Transfer(ctx, s.lead)
	case s.fewerVoters:
		return m.RemoveBelowFloor(ctx, s.remove)
	}
	return m.Remove(ctx, s.remove)
}

// nextStep returns the next change needed to remove the members that the StatefulSet no longer includes. st is the
// leader's status. A removal can't be undone, so nextStep fails unless a majority of the remaining members responds.
func nextStep(st *cluster.Status, set string, want ordinals) (step, error) {
	var leaving []cluster.MemberStatus
	var successor cluster.NodeID
	voters, active := 0, 0
	for _, m := range st.Members {
		if m.Role == cluster.Voter {
			voters++
		}
		switch {
		case surplus(set, m.Name, want):
			leaving = append(leaving, m)
		case m.Active || m.ID == st.Leader:
			active++
			if m.Role == cluster.Voter {
				successor = m.ID
			}
		}
	}
	switch remaining := len(st.Members) - len(leaving); {
	case len(leaving) == 0:
		return step{}, nil
	case len(st.Members) <= want.replicas:
		return step{}, nil // the first ordinal has changed, and a new pod must join first
	case active <= remaining/2:
		return step{}, fmt.Errorf("no member is removed, because only %d of the %d remaining members respond", active, remaining)
	case successor != 0 && surplus(set, st.Self.Name, want):
		return step{lead: successor}, nil
	}
	// Start with the members that matter least for the quorum.
	rank := func(m cluster.MemberStatus) int {
		switch {
		case m.ID == st.Leader:
			return 3
		case m.Role != cluster.Voter:
			return 0
		case !m.Active:
			return 1
		}
		return 2
	}
	next := slices.MinFunc(leaving, func(a, b cluster.MemberStatus) int { return rank(a) - rank(b) })
	return step{remove: next.ID, fewerVoters: len(st.Members) == voters}, nil
}
