package membership

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/diagnose"
)

// maxLeaderLag is how many entries a voter may lag and still be chosen for a
// leadership transfer. Raft accepts no proposals while it sends the voter the missing
// entries.
const maxLeaderLag = 64

// moveLeader transfers leadership to a voter in a more preferred zone, if one is ready. While votes are being moved
// into Policy.VoterZones, moveVotes chooses the leader instead.
func (v *view) moveLeader() (Change, Why) {
	ready := where(v.votersInBetterZones(), func(m MemberState) bool { return v.leadershipBlocker(m) == "" })
	if len(ready) == 0 || v.moving() {
		return Change{}, nil
	}
	best := v.bestLeader(ready)
	return Change{Lead: best.Member.ID}, Why{about(best, diagnose.LeaderZone(v.label(best), zoneText(best), zoneText(v.leader())))}
}

// bestLeader returns the member in the most preferred zone. Ties go to the member with the longest log.
func (v *view) bestLeader(ms []MemberState) MemberState {
	return slices.MinFunc(ms, func(a, b MemberState) int {
		return cmp.Or(v.zoneRank(a)-v.zoneRank(b), cmp.Compare(b.Match, a.Match))
	})
}

// votersInBetterZones returns the voters with data whose zone is preferred to the leader's,
// sorted by ID.
func (v *view) votersInBetterZones() []MemberState {
	return where(v.voters, func(m MemberState) bool { return hasData(m) && v.zoneRank(m) < v.zoneRank(v.leader()) })
}

func (v *view) zoneRank(m MemberState) int { return v.policy.ZoneRank(m.Member.Zone) }

// leadershipBlocker returns the phrase that says why the voter m can't become the leader
// yet, or "" if it can.
func (v *view) leadershipBlocker(m MemberState) string {
	switch {
	case !m.Active:
		return v.absence(m)
	case m.Stopping:
		return "is about to stop"
	case m.Wrong:
		return "must be replaced first: its data differs"
	case m.Stalled:
		return "was slow to write its log a moment ago"
	case m.ApplyStalled:
		return "has a stalled state machine"
	case m.ActiveTicks < v.policy.StabilityTicks:
		return "has responded for " + v.span(m.ActiveTicks) + " only"
	case m.Snapshotting || !m.CaughtUp && m.Match+maxLeaderLag < v.LastIndex:
		return "is catching up"
	case m.ApplyBehind:
		return "is still applying its log"
	}
	return ""
}
