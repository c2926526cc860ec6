package membership

import (
	"cmp"
	"slices"
)

// maxLeaderLag is how many entries a voter may lag and still be chosen for a
// leadership transfer. Raft accepts no proposals while it sends the voter the missing
// entries.
const maxLeaderLag = 64

// moveLeader transfers leadership to a voter in a more preferred zone, if one is ready.
func (v *view) moveLeader() (Change, Why) {
	ready := where(v.votersInBetterZones(), func(m MemberState) bool { return v.leadershipBlocker(m) == "" })
	if len(ready) == 0 {
		return Change{}, nil
	}
	best := slices.MinFunc(ready, func(a, b MemberState) int {
		return cmp.Or(v.zoneRank(a)-v.zoneRank(b), cmp.Compare(b.Match, a.Match))
	})
	return Change{Lead: best.Member.ID}, v.reasons([]MemberState{best}, codeLeaderZone)
}

// votersInBetterZones returns the voters whose zone is preferred to the leader's,
// sorted by ID.
func (v *view) votersInBetterZones() []MemberState {
	return where(v.voters, func(m MemberState) bool { return v.zoneRank(m) < v.zoneRank(v.leader()) })
}

func (v *view) zoneRank(m MemberState) int { return v.policy.ZoneRank(m.Member.Zone) }

// leadershipBlocker returns the code of the reason why the voter m can't become the
// leader yet, or "".
func (v *view) leadershipBlocker(m MemberState) string {
	switch {
	case !m.Active:
		return codeNotActive
	case m.Stopping:
		return codeStopping
	case m.Stalled, m.ApplyStalled, m.ActiveTicks < v.policy.StabilityTicks:
		return codeNotStable
	case m.Snapshotting || !m.CaughtUp && m.Match+maxLeaderLag < v.LastIndex:
		return codeCatchingUp
	}
	return ""
}
