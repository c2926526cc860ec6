package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
)

// whyUnchanged explains the state of the members that change c doesn't affect: why each learner is not promoted, and
// which voters have a problem.
func (v *view) whyUnchanged(c Change) Why {
	var why Why
	for _, m := range v.learners {
		if !c.affects(m.Member.ID) {
			why = append(why, about(m, v.whyLearner(m, c)))
		}
	}
	surplus := countZoneVotes(v.voters).pickDemoted(v.voters, v.Leader, v.keptForMinimum())
	for _, m := range v.voters {
		_, extra := find(surplus, m.Member.ID)
		switch {
		case c.affects(m.Member.ID):
		case !m.Active || m.Stalled:
			why = append(why, about(m, v.whyUnhealthy(m)))
		case extra && len(c.Demote) == 0:
			why = append(why, about(m, diagnose.KeptForFloor(v.label(m), v.target, v.minVoters)))
		}
	}
	if c.Empty() && v.moving() {
		why = append(why, v.whyMoveWaits())
	} else if c.Empty() {
		why = slices.Concat(why, v.whyTwoVoters(), v.whyZoneHasHalf(), v.whyLeaderZone())
	}
	return why
}

// whyLearner returns the reason why m is still a learner after the change c.
func (v *view) whyLearner(m MemberState, c Change) event.Reason {
	tooFew, paired := len(v.voters) < v.target, v.blockedByPair(m, 0)
	unready, keptLearner := v.promotionBlocker(m), m.Member.Wanted == cluster.Learner
	partner, partnerActive := v.activePartner(m)
	switch who := v.label(m); {
	case partnerActive:
		return diagnose.ReplacesLiving(who, partner.Member.ID, m.Member.ID)
	case v.silentTooLong(m):
		return diagnose.RemovalWaits(who, v.absence(m), v.neededFor(m), restartAdvice(m), v.nameOrID(m))
	case !m.Active, unready == reasoncode.AnnouncedLearner, unready == reasoncode.ReadReplica:
		return v.whyNotReady(m)
	case !v.policy.inZones(m) && !v.healsOldRegion(m, m.Member.Replaces):
		return v.whyOutside(m)
	case v.moving() && unready != "":
		return v.whyNotReady(m)
	case v.moving() && !paired:
		return diagnose.ReadyForMove(who)
	case hasNoData(m) && !keptLearner && (!v.mayVote(m, m.Member.Replaces) || !tooFew && !paired && !v.improvesZones(m)):
		return diagnose.WitnessOnStandby(who)
	case keptLearner && !tooFew && !paired:
		return diagnose.AnnouncedLearner(who, v.nameOrID(m))
	case unready != "" && (tooFew || v.votesAtOnce(m) || v.regrowing() || paired || len(v.dead()) > len(c.Demote)):
		return v.whyNotReady(m)
	case paired && v.awaitsDeadAfter(m):
		return diagnose.ReplacesLivingSilent(who, m.Member.Replaces)
	case paired, !c.Empty() && (v.votesAtOnce(m) || tooFew && v.target-len(v.voters) > len(c.Promote)):
		return diagnose.Next(who)
	case v.votesAtOnce(m), tooFew && c.Empty() && !keepsQuorum(v.voters, v.promotionStep()):
		return diagnose.WouldLoseQuorum(who, countActive(v.voters), len(v.voters), v.votersToStart())
	case tooFew && c.Empty():
		return diagnose.NeedsPair(who)
	case len(v.voters) < 3 && v.policy.TargetVoters >= 3 && v.target < 3:
		return diagnose.NeedsMember(who)
	case c.Empty() && v.improvesZones(m):
		return diagnose.SpreadWouldLoseQuorum(who, countActive(v.voters), len(v.voters), v.votersToStart())
	}
	return diagnose.Standby(v.label(m), v.memberCount, max(len(v.voters), v.target))
}

// whyNotReady explains why the learner m can't be promoted yet. promotionBlocker must have returned a code for m.
func (v *view) whyNotReady(m MemberState) event.Reason {
	namesake, shared := first(v.Members, func(o MemberState) bool { return replaces(o, m) })
	switch who, code := v.label(m), v.promotionBlocker(m); {
	case code == reasoncode.ReadReplica:
		return diagnose.ReadReplica(who, name(m))
	case code == reasoncode.Stopping:
		return diagnose.Stopping(who)
	case code == reasoncode.ReceivingSnapshot:
		return diagnose.ReceivingSnapshot(who)
	case code == reasoncode.CatchingUp:
		return diagnose.CatchingUp(who, v.LastIndex-min(m.Match, v.LastIndex), v.LastIndex)
	case code == reasoncode.NotStable && m.Stalled:
		return diagnose.NotStableSlow(who, name(m))
	case code == reasoncode.NotStable:
		return diagnose.NotStable(who, v.span(m.ActiveTicks), v.span(v.policy.StabilityTicks))
	case code == reasoncode.AnnouncedLearner:
		return diagnose.AnnouncedLearner(who, v.nameOrID(m))
	case shared: // from here on, m does not respond
		return diagnose.NotActiveReplaced(who, v.absence(m), namesake.Member.PeerAddr, m.Member.ID)
	case m.Unseen && v.policy.LearnerExpiryTicks > 0:
		return diagnose.NotActiveNew(who, v.span(v.policy.LearnerExpiryTicks), restartAdvice(m), v.nameOrID(m))
	case v.isRemovable(m) && !v.lacksVoter() && !v.keptAsStandby(m):
		return diagnose.NotActiveOld(who, v.absence(m), v.span(v.policy.RemoveTicks), restartAdvice(m), v.nameOrID(m))
	}
	return diagnose.NotActive(v.label(m), v.absence(m), restartAdvice(m), v.nameOrID(m))
}

// whyUnhealthy describes the problem of voter m, which does not respond or has a stalled disk.
func (v *view) whyUnhealthy(m MemberState) event.Reason {
	switch successor, replaced := v.replacementOf(m); {
	case m.Active:
		return diagnose.VoterStalledSlow(v.label(m), name(m))
	case replaced:
		return diagnose.VoterWiped(v.label(m), name(m), successor.Member.ID)
	case v.isDead(m):
		return diagnose.NoStandby(v.label(m), v.absence(m), restartAdvice(m), v.removalAdvice(m))
	case m.Stalled:
		return diagnose.VoterStalled(v.label(m), v.absence(m), v.substitute(m), restartAdvice(m), v.removalAdvice(m))
	case m.Stuck:
		return diagnose.VoterStuck(v.label(m), v.span(m.SilentTicks), v.substitute(m), restartAdvice(m))
	}
	return diagnose.VoterSilent(v.label(m), v.absence(m), v.substitute(m), restartAdvice(m), v.removalAdvice(m))
}

// keptForMinimum returns how many surplus voters are kept only to satisfy the minimum voter count.
func (v *view) keptForMinimum() int {
	if v.minVoters <= v.target || !v.hasSurplus() {
		return 0
	}
	return max(0, len(v.voters)-v.target)
}

// whyZoneHasHalf returns a warning if one zone has so many voters that its failure would stop the cluster.
func (v *view) whyZoneHasHalf() Why {
	z, n := v.zoneWithHalf()
	if zones := len(v.policy.VoterZones); z == "" || zones > 0 && zones < minSize { // the operator has chosen that
		return nil
	}
	return Why{diagnose.ZoneHasHalf("zone "+z, n, len(v.voters))}
}

// whyLeaderZone returns the reasons why the leader is not in the most preferred zone.
func (v *view) whyLeaderZone() Why {
	var why Why
	better := v.votersInBetterZones()
	for _, m := range better {
		if blocker := v.leadershipBlocker(m); blocker != "" {
			why = append(why, about(m, diagnose.LeaderZoneWaits(v.label(m), zoneText(m), blocker, name(m))))
		}
	}
	m := v.leader()
	preferred := slices.DeleteFunc(slices.Clone(v.policy.LeaderZones[:v.zoneRank(m)]), func(z string) bool { return !v.policy.votesIn(z) })
	if len(better) == 0 && len(preferred) > 0 {
		why = append(why, about(m, diagnose.LeaderZoneEmpty(v.label(m), zoneText(m), strings.Join(preferred, " or "))))
	}
	return why
}

// whyNoQuorum explains that too few voters respond to form a quorum.
func (v *view) whyNoQuorum() event.Reason {
	return diagnose.NoQuorum(countActive(v.voters), len(v.voters), v.votersToStart())
}

// about returns r with m set as the member that the reason refers to.
func about(m MemberState, r event.Reason) event.Reason {
	return diagnose.About(m.Member.ID, m.Member.PeerAddr, r)
}

// aboutEach returns the result of explain for each member.
func aboutEach(ms []MemberState, explain func(MemberState) event.Reason) (why Why) {
	for _, m := range ms {
		why = append(why, about(m, explain(m)))
	}
	return why
}

// refuse returns the results for a refused request: an empty change, and the reason r, attributed to member m.
func refuse(m MemberState, r event.Reason) (Change, *event.Reason) { return Change{}, new(about(m, r)) }

// absence describes why and for how long m has been inactive, as in "has not responded for 5s".
func (v *view) absence(m MemberState) string {
	if m.Stalled || m.Stuck { // the leader can't tell a disk that hangs from one that is full
		return "has stored no log entry for " + v.span(m.SilentTicks)
	}
	return "has not responded for " + v.span(m.SilentTicks)
}

// restartAdvice returns how to make m active again.
func restartAdvice(m MemberState) diagnose.Advice {
	switch {
	case m.Stalled:
		return diagnose.RepairDisk(name(m))
	case m.Stuck:
		return diagnose.RepairStuck(name(m))
	}
	return diagnose.StartAgain
}

// removalAdvice returns how to remove the inactive voter m if it is gone for good.
func (v *view) removalAdvice(m MemberState) diagnose.Advice {
	_, refused := v.removeVoter(m)
	smaller := (countActive(v.voters) - 1) | 1
	switch {
	case refused == nil:
		return diagnose.RemoveNow(v.nameOrID(m))
	case smaller >= max(minSize, v.policy.MinVoters, v.policy.MinCopies) && !v.policy.AllVote:
		return diagnose.RemoveOrShrink(v.nameOrID(m), smaller)
	}
	return diagnose.RemoveAfterAdding(v.nameOrID(m))
}

// nameOrID returns the argument that selects m in a command: its name, or its ID if another
// member has the same name.
func (v *view) nameOrID(m MemberState) string {
	namesake := func(o MemberState) bool { return o.Member.ID != m.Member.ID && o.Member.Name == m.Member.Name }
	if _, shared := first(v.Members, namesake); shared {
		return m.Member.ID.String()
	}
	return name(m)
}

// neededFor explains why the cluster keeps the learner m, although m has long been unresponsive.
func (v *view) neededFor(m MemberState) string {
	switch n := len(v.voters); {
	case v.keptAsStandby(m) && v.policy.inZones(m):
		return "voter-zones may need its vote"
	case v.keptAsStandby(m):
		return "only an operator removes a member of a standby region"
	case countActive(v.voters) < n:
		return fmt.Sprintf("only %d of %s respond", countActive(v.voters), units.Count(n, "voter"))
	case v.lacksVoter():
		return "min-copies needs another voter"
	}
	return "other changes are made first"
}

// substitute returns the phrase that says whether a learner will replace the silent voter m.
func (v *view) substitute(m MemberState) string {
	switch {
	case len(v.substitutes(m)) == 0:
		return "no learner is ready to take its place"
	case v.policy.DeadTicks <= 0:
		return "no learner takes its place by itself, because dead-after is never"
	}
	return "a learner takes its place after " + v.span(v.policy.DeadTicks)
}

// votersToStart returns advice on getting unresponsive voters back. It names the voters that are down, or failing that
// those with a stalled disk, or failing that those with a wiped disk.
func (v *view) votersToStart() diagnose.Advice {
	var down, stalled, wiped []string
	for _, m := range v.voters {
		switch _, replaced := v.replacementOf(m); {
		case m.Active:
		case replaced:
			wiped = append(wiped, name(m))
		case m.Stalled:
			stalled = append(stalled, name(m))
		default:
			down = append(down, name(m))
		}
	}
	switch {
	case len(down) > 0:
		return diagnose.StartVoters(down)
	case len(stalled) > 0:
		return diagnose.RepairVoters(stalled)
	}
	return diagnose.AwaitVoters(wiped)
}

func zoneText(m MemberState) string {
	if m.Member.Zone == "" {
		return "no zone"
	}
	return "zone " + m.Member.Zone
}

// span formats a tick count as a duration.
func (v *view) span(ticks int) string { return span(ticks, v.policy.Tick) }

func span(ticks int, tick cluster.Duration) string {
	if tick <= 0 {
		return units.Count(ticks, "tick")
	}
	return units.Span((time.Duration(ticks) * time.Duration(tick)).Milliseconds())
}

func name(m MemberState) string { return cmp.Or(m.Member.Name, m.Member.ID.String()) }
