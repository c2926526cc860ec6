package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/units"
)

// Only members in Policy.VoterZones are promoted. If a voter is outside these zones, the planner moves its vote into
// them; this process is called a move. Three voters move from zone E to zone W in the steps EEE, EEW, EWW, a leadership
// transfer, and WWW. The transfer happens once W has a quorum, so the election needs no vote from E.
//
// The progress of a move is not stored. Each step follows from the members and the policy, so any leader can continue
// the move, and changing VoterZones back reverses it.

// inZones reports whether the policy lets the members in m's zone vote.
func (p Policy) inZones(m MemberState) bool { return p.votesIn(m.Member.Zone) }

func (p Policy) votesIn(zone string) bool {
	return cluster.Policy{VoterZones: p.VoterZones}.VotesIn(zone)
}

// counts reports whether m votes, or is in a zone whose members may vote.
func (p Policy) counts(m MemberState) bool { return m.Member.Role == cluster.Voter || p.inZones(m) }

// moving reports whether a voter is outside Policy.VoterZones, so that its vote has to move into those zones.
func (v *view) moving() bool { return len(v.outside) > 0 }

// healsOldRegion reports whether learner m may replace the given voter even though m is outside Policy.VoterZones. This
// exception lets the old region survive failures until voting moves to the new one. The voter must be an unresponsive
// member of the old region, and m must share a zone with one of that region's voters.
func (v *view) healsOldRegion(m MemberState, out cluster.NodeID) bool {
	old, ok := find(v.outside, out)
	return ok && !old.Active && slices.ContainsFunc(v.outside, func(o MemberState) bool { return o.Member.Zone == m.Member.Zone })
}

// destination describes the members in Policy.VoterZones while votes are being moved into those zones.
type destination struct {
	members  []MemberState
	voters   []MemberState // that work and have caught up
	learners []MemberState // likewise, and may be promoted
	need     int           // number of such voters and learners without which the move waits
	copies   int           // how many of them must have data
}

func (v *view) destination() destination {
	d := destination{members: where(slices.Concat(v.voters, v.learners), v.policy.inZones)}
	ready := atMostOneWithoutData(where(d.members, func(m MemberState) bool { return v.moveBlocker(m) == "" }))
	d.voters, d.learners = without(ready, v.learners), without(ready, v.voters)
	// Compute how many voters Policy.VoterZones can supply, which may be fewer than the cluster was founded with. Count
	// unresponsive members too, so that a failure during the change of zones doesn't make the cluster smaller.
	possible := min(max(v.size, minSize), Target(countMembers(d.members), v.policy))
	d.need = min(max(v.statedSize, possible), max(len(v.voters), minSize))
	if d.need == 2 {
		d.need = minSize // two voters survive no failure
	}
	d.copies = max(1, min(v.policy.MinCopies, v.copiesAfter(Change{})))
	return d
}

// ready reports whether Policy.VoterZones has enough healthy members to replace all voters outside those zones.
func (d destination) ready() bool {
	all := slices.Concat(d.voters, d.learners)
	return len(all) >= d.need && len(where(all, hasData)) >= d.copies
}

// moveBlocker returns a phrase that says why m is not ready to serve as a voter in Policy.VoterZones, or "" if it is.
func (v *view) moveBlocker(m MemberState) string {
	switch blocker := v.leadershipBlocker(m); {
	case blocker != "" || m.Member.Role == cluster.Voter:
		return blocker
	case !m.Member.NodeRole.MayVote():
		return "is a read replica"
	case m.Member.Wanted == cluster.Learner:
		return "was announced as a learner, and is not promoted yet"
	case v.blockedByPair(m, 0):
		return "shares its name with another member"
	case v.promotionBlocker(m) != "":
		return "is catching up"
	}
	return ""
}

// moveVotes returns the next change that moves votes or leadership into Policy.VoterZones.
func (v *view) moveVotes() (Change, Why) {
	if !v.moving() {
		return Change{}, nil
	}
	c := v.moveStep(v.destination())
	affected := where(v.Members, func(m MemberState) bool { return c.affects(m.Member.ID) })
	return c, aboutEach(affected, func(m MemberState) event.Reason {
		role := "a learner"
		if m.Member.ID == c.Lead {
			role = "the leader"
		} else if m.Member.Role == cluster.Learner {
			role = "a voter"
		}
		return diagnose.MovingVotes(v.label(m), role, v.voterZones())
	})
}

func (v *view) moveStep(d destination) Change {
	missing := max(d.need, Target(v.countLiving(d.members), v.policy)) - len(d.voters)
	missing = min(max(missing, d.copies-len(where(d.voters, hasData))), len(d.learners))
	done := d.ready() && missing <= 0 // no learner is left to promote
	leaders := where(d.voters, hasData)
	extra := where(d.learners, func(m MemberState) bool { return v.mayVote(m, 0) })
	switch {
	// Transfer leadership as soon as the new zones have a quorum, even if the remaining votes can't move yet. Otherwise
	// each write would need a round trip between the regions.
	case !v.policy.inZones(v.leader()) && len(leaders) > 0 && (done || len(d.voters) >= majority(len(v.voters))):
		return Change{Lead: v.bestLeader(leaders).Member.ID}
	case done && keepsQuorum(without(v.voters, v.outside), 0):
		return v.finishMove(d)
	// With fewer than three voters, swapping a voter for a learner is unsafe, so just promote learners in the new
	// zones. Normally those zones must first be ready to hold all votes, but skip that wait if promotions would yield
	// three voters.
	case len(v.voters) < minSize && missing > 0 && (d.ready() || len(v.voters)+len(extra) >= minSize):
		return Change{Promote: ids(v.pickForMove(d, extra, min(missing, v.promotionStep())))}
	case done || !d.ready():
		return Change{}
	}
	out := without(v.outside, []MemberState{v.leader()})
	slices.SortFunc(out, func(a, b MemberState) int { return cmp.Or(compareActive(a, b), compareForDemotion(a, b)) })
	for _, o := range out {
		ready := where(d.learners, func(m MemberState) bool { return v.mayVote(m, o.Member.ID) && v.keepsCopies(swap{o, m}.change()) })
		// One vote moves at a time, so that the other voters are a quorum both before and after the change.
		if len(ready) > 0 && keepsQuorum(without(v.voters, []MemberState{o}), 1) {
			return swap{o, v.pickForMove(d, ready, 1)[0]}.change()
		}
	}
	return Change{}
}

// finishMove demotes the voters outside Policy.VoterZones. If an even number of voters would remain, it also demotes
// one voter inside the zones, unless the policy needs that voter. That must happen now, because demoteSurplus would not
// make the number odd later.
func (v *view) finishMove(d destination) Change {
	inside := without(v.voters, v.outside)
	surplus := countZoneVotes(inside).pickDemoted(inside, v.Leader, 1-len(inside)%2)
	c := Change{Demote: ids(slices.Concat(v.outside, surplus))}
	if len(inside) <= v.requested || len(inside) <= d.need || !v.keepsCopies(c) {
		c.Demote = ids(v.outside)
	}
	return c
}

// pickForMove picks up to n learners to promote when moving voters into Policy.VoterZones. It prefers members that
// store data. It starts with the best zone in Policy.LeaderZones, so that leadership has to move only once.
func (v *view) pickForMove(d destination, learners []MemberState, n int) (chosen []MemberState) {
	if data := where(learners, hasData); len(data) > 0 {
		learners = data
		best := v.bestLeader(data)
		if !slices.ContainsFunc(d.voters, func(m MemberState) bool { return v.zoneRank(m) <= v.zoneRank(best) }) {
			chosen = append(chosen, best)
		}
	}
	zones := countZoneVotes(slices.Concat(d.voters, chosen))
	return append(chosen, zones.pickPromoted(without(learners, chosen), min(n, len(learners))-len(chosen))...)
}

// whyMoveWaits returns the reason why voters remain outside the voter zones.
func (v *view) whyMoveWaits() event.Reason {
	d := v.destination()
	causes := []string{fmt.Sprintf("it needs %s there, and has %d", units.Count(d.need, "ready member"), len(d.voters)+len(d.learners))}
	if d.ready() {
		causes[0] = "the next step could cost the quorum"
	} else if len(d.voters)+len(d.learners) >= d.need {
		causes[0] = fmt.Sprintf("it needs %s with data there", units.Count(d.copies, "ready member"))
	}
	for _, m := range d.members {
		if blocker := v.moveBlocker(m); blocker != "" {
			causes = append(causes, v.label(m)+" "+blocker)
		}
	}
	for _, m := range v.outside {
		if m.Member.Zone == "" {
			causes = append(causes, v.label(m)+" has no zone")
		}
	}
	return diagnose.MoveWaits(diagnose.Names(sortedNames(v.outside)), v.voterZones(), strings.Join(causes, "; "))
}

// whyOutside returns the reason why m, which is outside the voter zones, gets no vote.
func (v *view) whyOutside(m MemberState) event.Reason {
	return diagnose.OutsideVoterZones(v.label(m), zoneText(m), v.voterZones())
}

// keptAsStandby reports whether learner m stays a member no matter how long it is unresponsive. Learners outside
// Policy.VoterZones stay, because removing one would hide the loss of its copy of the data. Learners inside those zones
// stay while voters are being moved there or the cluster is short of voters. Neither rule applies once another node has
// taken m's name.
func (v *view) keptAsStandby(m MemberState) bool {
	_, replaced := first(v.Members, func(o MemberState) bool { return replaces(o, m) })
	missed := len(v.policy.VoterZones) > 0 && len(v.voters) < v.size
	return (v.moving() || missed || !v.policy.inZones(m)) && !replaced
}

func (v *view) voterZones() string { return strings.Join(v.policy.VoterZones, ",") }

// checkZones returns an error if p adds a voter zone that has no members. The name may be a typo, and members that
// joined that zone later would unexpectedly become voters.
func checkZones(members []cluster.Member, before, p cluster.Policy) error {
	var zones []string
	for _, m := range members {
		if m.Zone != "" && !slices.Contains(zones, m.Zone) {
			zones = append(zones, m.Zone)
		}
	}
	slices.Sort(zones)
	for _, z := range p.VoterZones {
		if !slices.Contains(zones, z) && !slices.Contains(before.VoterZones, z) {
			return fmt.Errorf("voter-zones: no member is in zone %q; start its members first (zones with members: %s)",
				z, cmp.Or(strings.Join(zones, ", "), "none"))
		}
	}
	return nil
}
