package membership

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// Change is one membership change, which is applied as a whole. A member is in at
// most one of the lists, which are sorted.
type Change struct {
	Promote, Demote, Remove []cluster.NodeID
	// Lead is the member that should become the leader, or 0. If it is set, the
	// lists are empty.
	Lead cluster.NodeID
}

// Empty reports whether there is nothing to do.
func (c Change) Empty() bool { return len(c.Promote)+len(c.Demote)+len(c.Remove) == 0 && c.Lead == 0 }

func (c Change) affects(id cluster.NodeID) bool {
	return c.Lead == id || slices.Contains(c.Promote, id) || slices.Contains(c.Demote, id) || slices.Contains(c.Remove, id)
}

// Why lists the reasons for a change, or for the lack of one, sorted by member and
// code. The codes are stable.
type Why []event.Reason

func (w Why) sorted() Why {
	slices.SortStableFunc(w, func(a, b event.Reason) int {
		return cmp.Or(cmp.Compare(a.Peer, b.Peer), cmp.Compare(a.Code, b.Code))
	})
	return w
}

// Plan returns the next change that brings the cluster closer to its policy, or an
// empty one. The reasons explain the change, and why other members don't have the
// role that the policy wants for them.
func Plan(s State, p Policy) (Change, Why) {
	v := newView(s, p)
	if r := v.blocker(); r != nil {
		return Change{}, Why{*r}
	}
	c, why := v.nextChange()
	if v.Paused != "" && !v.completesRestore(c) {
		return Change{}, append(v.whyPaused(c), v.whyUnchanged(c)...).sorted()
	}
	return c, append(why, v.whyUnchanged(c)...).sorted()
}

// blocker returns the reason why no change at all is possible now, or nil.
func (v *view) blocker() *event.Reason {
	switch {
	case v.Leader == 0:
		return new(diagnose.NoLeaderMembership())
	case v.Joint, v.Pending:
		// Plan one change at a time. The rules count the current voters, which the pending change may alter.
		return new(diagnose.ChangePending())
	case countActive(v.voters) < majority(len(v.voters)):
		// Plan no change without a quorum. The change would stay uncommitted in the log, and might take effect much
		// later, when it is no longer wanted.
		return new(v.whyNoQuorum())
	}
	return nil
}

// nextChange returns the first change that applies, in the order that the package
// documentation gives, and the reasons for it.
func (v *view) nextChange() (Change, Why) {
	// The order of the rules keeps the planner from undoing its own changes. For example, a member that lost its disk
	// is removed before votes move between zones, because its replacement may then be the best learner to promote.
	for _, rule := range []func() (Change, Why){
		v.removeReplaced, v.removeUnseen, v.moveVotes, v.demoteSurplus, v.promoteMissing, v.replaceVoters,
		v.promoteOne, v.demoteDead, v.spreadZones, v.preferRequested, v.removeDead, v.moveLeader,
	} {
		if c, why := rule(); !c.Empty() && v.keepsCopies(c) {
			return c.sorted(), why
		}
	}
	return Change{}, nil
}

// whyPaused returns the reasons to show while changes are paused. c is the change
// that would be made otherwise.
func (v *view) whyPaused(c Change) Why {
	why := Why{diagnose.Paused(v.Paused)}
	for _, part := range []struct {
		ids []cluster.NodeID
		why func(member, cause string) event.Reason
	}{
		{c.Promote, diagnose.HeldByPause}, {c.Demote, diagnose.HeldByPauseDemote},
		{c.Remove, diagnose.HeldByPauseRemove}, {[]cluster.NodeID{c.Lead}, diagnose.HeldByPauseLead},
	} {
		for _, id := range part.ids {
			if m, ok := find(v.Members, id); ok {
				why = append(why, about(m, part.why(v.label(m), v.Paused)))
			}
		}
	}
	return why
}

func (c Change) sorted() Change {
	for _, list := range [][]cluster.NodeID{c.Promote, c.Demote, c.Remove} {
		slices.Sort(list)
	}
	return c
}
