package membership

import (
	"cmp"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// Codes of reasons. They are stable.
const (
	codeNoLeader    = "no_leader"
	codePending     = "change_pending"
	codePaused      = "paused"
	codeHeldByPause = "held_by_pause"
	codeNoQuorum    = "no_quorum"

	// Why a learner is not promoted.
	codeStandby        = "standby"
	codeNeedsMember    = "needs_member"
	codeNeedsPair      = "needs_pair"
	codeNext           = "next"
	codeNotActive      = "not_active"
	codeStopping       = "stopping"
	codeNotStable      = "not_stable"
	codeCatchingUp     = "catching_up"
	codeSnapshotting   = "receiving_snapshot"
	codeQuorum         = "would_lose_quorum"
	codeSpreadQuorum   = "spread_would_lose_quorum"
	codeReplacesLiving = "replaces_living"
	codeAnnounced      = "announced_learner"

	// Why a learner that is gone is not removed.
	codeRemovalWaits = "removal_waits"

	// Problems of voters.
	codeSilentVoter  = "voter_silent"
	codeStalledVoter = "voter_stalled"
	codeStuckVoter   = "voter_stuck"
	codeWiped        = "voter_wiped"
	codeNoStandby    = "no_standby"
	codeKeptForFloor = "kept_for_floor"
	codeZoneHalf     = "zone_has_half"

	// Why the leader is not in a preferred zone.
	codeLeaderZoneWaits = "leader_zone_waits"
	codeLeaderZoneEmpty = "leader_zone_empty"

	// Why a change is made.
	codePromoting     = "promoting"
	codeDemoting      = "demoting"
	codeDemotingDead  = "demoting_dead"
	codeReplacing     = "replacing_dead"
	codeSwapping      = "swapping_wiped"
	codeSpreading     = "spreading_zones"
	codeRemovingWiped = "removing_wiped"
	codeRemovingDead  = "removing_dead"
	codeExpired       = "learner_expired"
	codeLeaderZone    = "leader_zone"
	codeAskedFor      = "asked_for"

	// Why a requested change is refused.
	codeUnknown    = "unknown_member"
	codeRemoved    = "already_removed"
	codeLastVoter  = "last_voter"
	codeBelowFloor = "below_floor"
	codeNotVoter   = "not_voter"
	codeNotLearner = "not_learner"
	codeNotThere   = "not_there"
	codeIsLeader   = "is_leader"
)

// whyUnchanged returns the reasons about members that the change c doesn't affect: why each
// learner is not promoted, and which voters have a problem.
func (v *view) whyUnchanged(c Change) Why {
	var why Why
	for _, m := range v.learners {
		if !c.affects(m.Member.ID) {
			why = append(why, v.reason(m, v.learnerCode(m, c)))
		}
	}
	surplus := countZoneVotes(v.voters).pickDemoted(v.voters, v.Leader, v.keptForMinimum())
	for _, m := range v.voters {
		_, extra := find(surplus, m.Member.ID)
		switch code := v.voterCode(m); {
		case c.affects(m.Member.ID):
		case code != "":
			why = append(why, v.reason(m, code))
		case extra && len(c.Demote) == 0:
			why = append(why, v.reason(m, codeKeptForFloor))
		}
	}
	if c.Empty() {
		why = append(append(why, v.whyZoneHasHalf()...), v.whyLeaderZone()...)
	}
	return why
}

// learnerCode returns the code of the reason why m is still a learner after the change c.
func (v *view) learnerCode(m MemberState, c Change) string {
	tooFew, paired := len(v.voters) < v.target, v.blockedByPair(m, 0)
	unready, keptLearner := v.promotionBlocker(m), m.Member.Wanted == cluster.Learner
	_, partnerActive := v.activePartner(m)
	switch {
	case partnerActive:
		return codeReplacesLiving
	case v.silentTooLong(m):
		return codeRemovalWaits
	case !m.Active:
		return codeNotActive
	case unready == codeAnnounced, keptLearner && !tooFew && !paired:
		return codeAnnounced
	case unready != "" && (tooFew || paired || len(v.dead()) > len(c.Demote)):
		return unready
	case paired && v.awaitsDeadAfter(m):
		return codeReplacesLiving + ":silent"
	case paired, tooFew && !c.Empty() && v.target-len(v.voters) > len(c.Promote):
		return codeNext
	case tooFew && c.Empty() && !keepsQuorum(v.voters, v.promotionStep()):
		return codeQuorum
	case tooFew && c.Empty():
		return codeNeedsPair
	case len(v.voters) < 3 && v.policy.TargetVoters >= 3 && v.target < 3:
		return codeNeedsMember
	case c.Empty() && v.improvesZones(m):
		return codeSpreadQuorum
	}
	return codeStandby
}

// voterCode returns the code of the problem that the voter m has, or "".
func (v *view) voterCode(m MemberState) string {
	_, replaced := v.replacementOf(m)
	switch {
	case m.Active && !m.Stalled:
		return ""
	case m.Active:
		return codeStalledVoter
	case replaced:
		return codeWiped
	case v.isDead(m):
		return codeNoStandby
	case m.Stalled:
		return codeStalledVoter
	case m.Stuck:
		return codeStuckVoter
	}
	return codeSilentVoter
}

// keptForMinimum returns how many voters above the target are kept only because of the minimum
// number of voters.
func (v *view) keptForMinimum() int {
	if v.minVoters <= v.target || !v.hasSurplus() {
		return 0
	}
	return max(0, len(v.voters)-v.target)
}

// whyZoneHasHalf returns a reason if the failure of one zone would stop the cluster.
func (v *view) whyZoneHasHalf() Why {
	z, n := v.zoneWithHalf()
	if z == "" {
		return nil
	}
	return Why{diagnose.Reason(codeZoneHalf, "zone", "zone "+z, "count", n, "voters", len(v.voters))}
}

// whyLeaderZone returns the reasons why the leader is not in the most preferred zone.
func (v *view) whyLeaderZone() Why {
	var why Why
	better := v.votersInBetterZones()
	for _, m := range better {
		if code := v.leadershipBlocker(m); code != "" {
			why = append(why, v.leaderZoneWaits(m, code))
		}
	}
	if len(better) == 0 && len(v.policy.LeaderZones) > 0 && v.zoneRank(v.leader()) > 0 {
		why = append(why, v.reason(v.leader(), codeLeaderZoneEmpty))
	}
	return why
}

// reasons returns a reason with the given code for each member.
func (v *view) reasons(ms []MemberState, code string) Why {
	var why Why
	for _, m := range ms {
		why = append(why, v.reason(m, code))
	}
	return why
}

// reason returns the reason with the given code for member m.
func (v *view) reason(m MemberState, code string) event.Reason {
	other, _ := v.replacementOf(m)
	switch code {
	case codeNotActive:
		namesake, shared := first(v.Members, func(o MemberState) bool { return replaces(o, m) })
		switch {
		case shared:
			return v.about(m, code+":replaced", "ID", m.Member.ID, "other addr", namesake.Member.PeerAddr)
		case m.Unseen && v.policy.LearnerExpiryTicks > 0:
			code += ":new"
		case v.policy.RemoveTicks > 0:
			code += ":old"
		}
	case codeNotStable, codeStalledVoter:
		if m.Stalled && m.Active {
			code += ":slow"
		}
	case codeReplacesLiving:
		other, _ = v.activePartner(m)
	case codeReplacesLiving + ":silent":
		other, _ = find(v.Members, m.Member.Replaces)
	case codeLeaderZoneEmpty:
		return v.about(m, code, "preferred", strings.Join(v.policy.LeaderZones[:v.zoneRank(m)], " or "))
	}
	return v.about(m, code, "ID", m.Member.ID, "other ID", other.Member.ID,
		"a learner replaces it or not", v.substitute(m), "why it is still needed", v.neededFor(m),
		"or remove it", v.removalAdvice(m))
}

// removalAdvice returns the phrase that says how to remove m if it is gone for good.
func (v *view) removalAdvice(m MemberState) diagnose.Part {
	if m.Member.Role == cluster.Voter && !m.Active {
		if _, refused := v.removeVoter(m); refused != nil {
			return "remove:after_adding"
		}
	}
	return "remove:now"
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

// about fills in a message template like [diagnose.Reason]. It adds placeholder values that
// describe member m and the cluster.
func (v *view) about(m MemberState, key string, facts ...any) event.Reason {
	absent, again := diagnose.Part("absent:silent"), diagnose.Part("again:start")
	if m.Stalled {
		absent, again = "absent:stalled", "again:repair"
	} else if m.Stuck {
		absent, again = "absent:stuck", "again:stuck"
	}
	facts = append(facts, v.facts()...)
	return diagnose.About(m.Member.ID, m.Member.PeerAddr, key, append(facts, "name or ID", v.nameOrID(m),
		"member", label(v.Members, m), "name", name(m), "zone", zoneText(m), "behind", v.LastIndex-min(m.Match, v.LastIndex), "last", v.LastIndex,
		"does not respond", absent, "start it again", again, "silent", v.span(m.SilentTicks), "active time", v.span(m.ActiveTicks))...)
}

// facts returns name-value pairs that describe the cluster and its policy, for filling
// in message templates.
func (v *view) facts() []any {
	start, down := v.votersToStart()
	return []any{
		"voters", len(v.voters), "active", countActive(v.voters), "target", v.target, "enough", max(len(v.voters), v.target),
		"min", v.minVoters, "members", v.memberCount, "leader zone", zoneText(v.leader()), "start the missing voters", start, "down", down, "cause", v.Paused,
		"stability", v.span(v.policy.StabilityTicks), "expiry", v.span(v.policy.LearnerExpiryTicks),
		"dead after", v.span(v.policy.DeadTicks), "remove after", v.span(v.policy.RemoveTicks),
	}
}

// refuse returns an empty change and an explanation of why a request concerning m is
// refused. The other arguments select and fill in a message template; see
// [diagnose.Reason].
func (v *view) refuse(m MemberState, key string, facts ...any) (Change, *event.Reason) {
	r := v.about(m, key, facts...)
	return Change{}, &r
}

// neededFor returns why a learner that has been silent for long is not removed.
func (v *view) neededFor(m MemberState) diagnose.Part {
	switch n := len(v.voters); {
	case n < v.target:
		return "needed:voters"
	case countActive(v.voters) < n:
		return "needed:silent"
	case v.neededForTarget([]MemberState{m}):
		return "needed:odd"
	}
	return "needed:later"
}

// substitute returns the phrase that says whether a learner will replace the silent voter m.
func (v *view) substitute(m MemberState) diagnose.Part {
	switch {
	case len(v.substitutes(m)) == 0:
		return "substitute:none"
	case v.policy.DeadTicks <= 0:
		return "substitute:never"
	}
	return "substitute:later"
}

// votersToStart returns advice for the operator about unresponsive voters, and the
// names of the voters concerned. It covers only the first nonempty group of these
// three: voters that are down, voters with a stalled disk, voters with a wiped disk.
func (v *view) votersToStart() (diagnose.Part, []string) {
	names := map[diagnose.Part][]string{}
	for _, m := range v.voters {
		_, replaced := v.replacementOf(m)
		switch {
		case m.Active:
		case replaced:
			names["start:wiped"] = append(names["start:wiped"], name(m))
		case m.Stalled:
			names["start:stalled"] = append(names["start:stalled"], name(m))
		default:
			names["start:down"] = append(names["start:down"], name(m))
		}
	}
	for _, what := range []diagnose.Part{"start:down", "start:stalled"} {
		if len(names[what]) > 0 {
			return what, names[what]
		}
	}
	return "start:wiped", names["start:wiped"]
}

// leaderZoneWaits returns the reason why a voter in a better zone doesn't lead
// yet.
func (v *view) leaderZoneWaits(m MemberState, code string) event.Reason {
	blocker := diagnose.Part("blocker:" + code)
	switch {
	case code == codeNotStable && m.Stalled:
		blocker = "blocker:slow"
	case code == codeNotStable && m.ApplyStalled:
		blocker = "blocker:machine"
	}
	return v.about(m, codeLeaderZoneWaits, "is not ready", blocker)
}

func zoneText(m MemberState) string {
	if m.Member.Zone == "" {
		return "no zone"
	}
	return "zone " + m.Member.Zone
}

// span returns the length of a number of ticks as text.
func (v *view) span(ticks int) string { return span(ticks, v.policy.Tick) }

func span(ticks int, tick cluster.Duration) string {
	if tick <= 0 {
		return event.Count(ticks, "tick")
	}
	return event.Span((time.Duration(ticks) * time.Duration(tick)).Milliseconds())
}

func name(m MemberState) string { return cmp.Or(m.Member.Name, m.Member.ID.String()) }
