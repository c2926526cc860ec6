package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
)

var (
	// dataInDoubt lists the codes that mean that the members' data differs.
	dataInDoubt = []string{reasoncode.AlarmCorrupt, reasoncode.DataDiffers, reasoncode.StateDiffers}

	// clusterWide lists the critical codes that describe the cluster, not the member that reports them. A stop doesn't
	// make these states worse, and a rolling restart with a larger quota is a way out of the alarm NOSPACE.
	clusterWide = []string{reasoncode.AlarmNoSpace, reasoncode.Degraded, reasoncode.Migrating}
)

// CanStop reports whether the other members would go on taking writes if a member stopped now. member is a name or an
// ID, or "" for the member at the endpoint. The member's own state doesn't matter, so a broken one may be stopped.
//
// It doesn't rely on promoting a standby or on transferring the vote: either may fail, and the member may be killed.
func (s *Sample) CanStop(member string) Verdict {
	// A member that has lost its disk shares its name with its replacement.
	var stopped []cluster.NodeID
	v := Verdict{Problems: s.Whole().Problems}
	for _, m := range s.own.Members {
		if member == "" && m.ID == s.Cluster.From || slices.Contains([]string{m.Name, m.ID.String(), m.KnownAs().String()}, member) {
			stopped, v.Member = append(stopped, m.ID), m.Name
		}
	}
	if s.whyUndecided().Code != "" || s.Cluster.Joint { // a joint configuration needs two quorums, and ends soon
		return v
	}
	why := s.whyNeeded(v.Member, stopped)
	if len(stopped) == 0 {
		why = diagnose.NotChecked(fmt.Errorf("it has no member %q", member))
	}
	if v.OK = why.Code == ""; !v.OK {
		v.Problems = slices.Insert(v.Problems, 0, Problem{Reason: why})
	}
	return v
}

// whyNeeded returns why the cluster can't do without the stopped members, which have the given name. It returns the zero
// Reason if it can.
func (s *Sample) whyNeeded(name string, stopped []cluster.NodeID) event.Reason {
	// 1. Find the members that don't work. Ignore what a learner or the stopped member reports about another member,
	// because the reporter itself may be at fault.
	unfit := map[cluster.NodeID]bool{}
	var inDoubt, isWrong bool
	for _, r := range s.reports() {
		counts := r.from == 0 || r.Peer == 0 || r.Peer == r.from || s.member(r.from).Role == cluster.Voter && !slices.Contains(stopped, r.from)
		switch {
		case slices.Contains(dataInDoubt, r.Code):
			unfit[r.Peer], inDoubt, isWrong = true, true, isWrong || slices.Contains(stopped, r.Peer)
		case r.Severity == event.Critical && counts && !slices.Contains(clusterWide, r.Code):
			unfit[cmp.Or(r.Peer, r.from)] = true
		}
	}
	if inDoubt && !isWrong {
		return diagnose.NeededForData(name)
	}

	// 2. Count the voters that are left.
	left := slices.DeleteFunc(slices.Clone(s.Cluster.Members), func(m admin.MemberLine) bool {
		return m.Role != cluster.Voter || unfit[m.ID] || slices.Contains(stopped, m.ID)
	})
	working, now := len(left), s.plan.Before
	if s.isBehind(s.member(s.Cluster.From)) {
		// The roles come from the member at the endpoint, and may be out of date. The leader's count is not.
		others := now.Active
		if slices.ContainsFunc(stopped, func(id cluster.NodeID) bool { return s.member(id).Inactive == 0 }) {
			others--
		}
		working = min(working, others)
	}
	if working < now.Quorum {
		return diagnose.NeededForQuorum(name, working, now.Voters, now.Quorum)
	}
	withData := len(slices.DeleteFunc(left, func(m admin.MemberLine) bool { return !m.NodeRole.StoresData() }))
	if copies := max(s.own.Policy.MinCopies, s.own.MinCopies, 1); withData < copies {
		return diagnose.NeededForCopies(name, withData, copies)
	}
	return event.Reason{}
}
