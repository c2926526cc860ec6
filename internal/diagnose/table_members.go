package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

const slowWrite = "wait a few seconds; if it lasts or returns, repair or replace the disk of {name}"

// The reasons for which the membership does not change.
var (
	Standby = reason[func(member string, members, enough int) Reason]("standby",
		"{member} is a learner on standby: a cluster of {members:member} needs {enough:voter}",
		"keep it to replace a voter that leaves or fails; for more voters, add members or raise target-voters with `muster policy set`")
	AnnouncedLearner = reason[func(member, nameOrID string) Reason](reasoncode.AnnouncedLearner,
		"{member} stays a learner: it was announced as one, and nobody has promoted it yet",
		"run `muster promote {name or ID}`")
	NeedsMember = reason[func(member string) Reason]("needs_member",
		"{member} stays a learner, because two voters would survive no more failures than one: the cluster survives the "+
			"failure of {member}, but if the voter fails, it stops and may lose the latest writes", addWitness)
	NeedsPair = reason[func(member string) Reason]("needs_pair",
		"{member} is ready to vote, but voters are added in pairs, so that their number stays odd, and no other learner is ready",
		"add a member, or find out below why the other learners are not ready")
	Next = reason[func(member string) Reason]("next",
		"{member} is ready to vote, but other learners are promoted first",
		"wait; run `muster plan` to see the order of the changes")
	NotActive = reason[func(member, doesNotRespond string, startItAgain Advice, nameOrID string) Reason](reasoncode.NotActive,
		"{member} {does not respond}",
		"{start it again}; if it runs, run `muster why` there; if it is gone for good, run `muster remove {name or ID}`")
	NotActiveNew = reason[func(member, expiry string, startItAgain Advice, nameOrID string) Reason](reasoncode.NotActive,
		"{member} has not responded since it was added; it is removed after {expiry}", "")
	NotActiveOld = reason[func(member, doesNotRespond, removeAfter string, startItAgain Advice, nameOrID string) Reason](
		reasoncode.NotActive,
		"{member} {does not respond}; it is removed after {remove after}", "")
	NotActiveReplaced = reason[func(member, doesNotRespond, otherAddr string, id cluster.NodeID) Reason](reasoncode.NotActive,
		"{member} {does not respond}, and a node at {other addr} has taken its name",
		"if its disk is gone, run `muster remove {ID}`; otherwise start it again")
	Stopping = reason[func(member string) Reason](reasoncode.Stopping,
		"{member} is about to stop", "start it again when it has stopped")
	NotStable = reason[func(member, activeTime, stability string) Reason](reasoncode.NotStable,
		"{member} has responded for {active time}; it is promoted after {stability}",
		"wait; if it stops responding again and again, check its network and its load")
	NotStableSlow = reason[func(member, name string) Reason](reasoncode.NotStable,
		"{member} is not promoted, because a write to its log took too long a moment ago", slowWrite)
	CatchingUp = reason[func(member string, behind, last uint64) Reason](reasoncode.CatchingUp,
		"{member} is catching up: it lacks {behind} of {last} log entries",
		"wait while it gets closer; otherwise give it a faster disk or network, or write less")
	ReceivingSnapshot = reason[func(member string) Reason](reasoncode.ReceivingSnapshot,
		"{member} is receiving a snapshot", transferSlow)
	LogNotKept = reason[func(member, limit, leader string) Reason]("log_not_kept",
		"{member} does not catch up: it needs another snapshot, because it fell behind by more than the {limit} of log "+
			"that {leader} keeps for it",
		"raise {--snapshot-send-rate} if it is set, give {member} a faster network or disk, or write less; or restart the members "+
			"with a higher {--snapshot-log-bytes}: a leader keeps four times that value, or twice the size of its snapshot if that is more")
	LogNotKeptNoRoom = reason[func(member, leader, free string) Reason]("log_not_kept",
		"{member} does not catch up: it needs another snapshot, because {leader} has only {free} free and can't keep its log for it",
		"free some space on the disk of {leader}, or write less")
	WouldLoseQuorum = reason[func(member string, active, voters int, startTheMissingVoters Advice) Reason](reasoncode.WouldLoseQuorum,
		"{member} is not promoted: only {active} of {voters:voter} respond, and if it failed as a voter, the "+
			"cluster would have no quorum",
		"{start the missing voters}")
	WouldLoseQuorumRemove = reason[func(member string, active, voters int) Reason](reasoncode.WouldLoseQuorum,
		"without {member}, only {active} of {voters:voter} would respond",
		"start the members that are down, or remove those first")
	WouldLoseQuorumStop = reason[func(member string, active, voters int) Reason](reasoncode.WouldLoseQuorum,
		"without {member}, only {active} of {voters:voter} respond, and if its replacement failed, the cluster would have no quorum",
		"start the voters that are down first")
	SpreadWouldLoseQuorum = reason[func(member string, active, voters int, startTheMissingVoters Advice) Reason](
		"spread_would_lose_quorum",
		"{member} should vote, so that the votes are spread over the zones, but only {active} of {voters:voter} "+
			"respond, and if it failed as a voter, the cluster would have no quorum",
		"{start the missing voters}")
	ReplacesLiving = reason[func(member string, otherID, id cluster.NodeID) Reason](reasoncode.ReplacesLiving,
		"{member} is not promoted: another member with its name responds, {other ID}",
		"remove the one that was started by mistake, with `muster remove {ID}` or `muster remove {other ID}`")
	ReplacesLivingSilent = reason[func(member string, otherID cluster.NodeID) Reason](reasoncode.ReplacesLiving,
		"{member} is not promoted: {other ID} has its name at another address, and may return before dead-after",
		"if the disk of that member is gone, run `muster remove {other ID}`; otherwise start it again")
	NameConflict = reason[func(addr, name, memberAddr string) Reason]("name_conflict",
		"the node at {addr} can't join: its name belongs to {name} at {member addr}, which responds",
		"stop the node at {addr}, or start it with another {--name} and an empty data directory")
	NameConflictSilent = reason[func(addr, name, memberAddr, deadAfter string) Reason]("name_conflict",
		"the node at {addr} can't join until {name} at {member addr}, whose name it has, has been silent for {dead after}",
		"if {name} has lost its disk, wait; otherwise stop the node at {addr}, or start it with another {--name} "+
			"and an empty data directory")
	NameConflictNever = reason[func(addr, name, memberAddr string, id cluster.NodeID) Reason]("name_conflict",
		"the node at {addr} can't join: its name belongs to {name} at {member addr}, which is silent, and dead-after is never",
		"if {name} has lost its disk, run `muster remove {ID} --below-floor`; otherwise stop the node at {addr}, "+
			"or start it with another {--name} and an empty data directory")
	VoterStuck = reason[func(member, silent, aLearnerReplacesItOrNot string, startItAgain Advice) Reason]("voter_stuck",
		"{member} is a voter and responds, but has stored no log entry for {silent}; {a learner replaces it or not}",
		"{start it again}")
	VoterSilent = reason[func(member, doesNotRespond, aLearnerReplacesItOrNot string, startItAgain, orRemoveIt Advice) Reason](
		reasoncode.VoterSilent,
		"{member} is a voter and {does not respond}; {a learner replaces it or not}", "{start it again}; {or remove it}")
	VoterStalled = reason[func(member, doesNotRespond, aLearnerReplacesItOrNot string, startItAgain, orRemoveIt Advice) Reason](
		reasoncode.VoterStalled,
		"{member} is a voter and {does not respond}; {a learner replaces it or not}", "{start it again}; {or remove it}")
	VoterStalledSlow = reason[func(member, name string) Reason](reasoncode.VoterStalled,
		"{member} is a voter, and a write to its log took too long a moment ago", slowWrite)
	VoterWiped = reason[func(member, name string, otherID cluster.NodeID) Reason](reasoncode.VoterWiped,
		"{member} is a voter and has lost its disk; the new {name} ({other ID}) takes its place when it has caught up", askThatNode)
	NoStandby = reason[func(member, doesNotRespond string, startItAgain, orRemoveIt Advice) Reason](reasoncode.NoStandby,
		"{member} is a voter and {does not respond}; no learner is ready to take its place", "{start it again}; {or remove it}")
	NoStandbyStop = reason[func(member, name string) Reason](reasoncode.NoStandby,
		"no learner is ready to take the place of {member}",
		"add a member first; otherwise {name} remains a voter while it is stopped")
	KeptForFloor = reason[func(member string, target, min int) Reason]("kept_for_floor",
		"{member} is a voter although {target} are enough, because the policy keeps at least {min:voter}",
		"to have fewer voters, run `muster policy set floor={target}`")
	ZoneHasHalf = reason[func(zone string, count, voters int) Reason]("zone_has_half",
		"{zone} has {count} of {voters:vote}: if it fails, the cluster has no quorum",
		"add members in other zones; it takes three zones to survive the loss of any one")
	RemovalWaits = reason[func(member, doesNotRespond, whyItIsStillNeeded string, startItAgain Advice, nameOrID string) Reason](
		reasoncode.RemovalWaits,
		"{member} {does not respond} and is not removed yet: {why it is still needed}",
		"{start it again}; if it is gone for good, run `muster remove {name or ID}`")
	LeaderZoneWaits = reason[func(member, zone, isNotReady, name string) Reason]("leader_zone_waits",
		"{member} should lead, because {zone} is preferred, but it {is not ready}",
		"make sure that {name} runs and keeps up; it then becomes the leader by itself")
	LeaderZoneEmpty = reason[func(member, zone, preferred string) Reason]("leader_zone_empty",
		"{member} leads from {zone}, because no voter in {preferred} can lead",
		"change leader-zones with `muster policy set`; or add a member there and, if it stays a learner, remove "+
			"a voter to make room for it")
	ChangePending = reason[func() Reason](reasoncode.ChangePending,
		"another change of the membership is in progress", "try again when it is done")
	Paused = reason[func(cause string) Reason]("paused",
		"automatic changes of the membership are paused: {cause}", "run `muster resume`")
	HeldByPause = reason[func(member, cause string) Reason]("held_by_pause",
		"{member} would become a voter, but changes are paused: {cause}", "run `muster resume`")
	HeldByPauseDemote = reason[func(member, cause string) Reason]("held_by_pause",
		"{member} would become a learner, but changes are paused: {cause}", "")
	HeldByPauseRemove = reason[func(member, cause string) Reason]("held_by_pause",
		"{member} would be removed, but changes are paused: {cause}", "")
	HeldByPauseLead = reason[func(member, cause string) Reason]("held_by_pause",
		"{member} would become the leader, but changes are paused: {cause}", "")
	NoQuorum = reason[func(active, voters int, startTheMissingVoters Advice) Reason](reasoncode.NoQuorum,
		"only {active} of {voters:voter} respond: nothing can be decided", "{start the missing voters}")
	Announced = reason[func(role, addresses string, id cluster.NodeID) Reason](reasoncode.Announced,
		"a {role} was announced at {addresses} ({ID}), and no node has joined from there",
		"start it with that address as its advertised peer address; or withdraw the announcement with `muster remove {ID}`")
)
