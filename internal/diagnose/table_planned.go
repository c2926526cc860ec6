package diagnose

import "github.com/musterhq/muster/cluster"

// The reasons for the changes that `muster plan` lists.
var (
	Promoting = reason[func(member string, voters, target int) Reason]("promoting",
		"{member} becomes a voter: the cluster has {voters} of {target:voter}", "")
	PromotingRequested = reason[func(member, other string) Reason]("promoting",
		"{member} becomes a voter in place of {other}: it was added as a voter, and {other} was not", "")
	Demoting = reason[func(member string, voters, target int) Reason]("demoting",
		"{member} becomes a learner: there are {voters:voter}, and the cluster needs {target}", "")
	DemotingForRequested = reason[func(member, other string) Reason]("demoting",
		"{member} becomes a learner: {other} was added as a voter, and takes its place", "")
	DemotingDead = reason[func(member, doesNotRespond string) Reason]("demoting_dead",
		"{member} becomes a learner: it {does not respond}, and the quorum is easier to reach without it", "")
	ReplacingDead = reason[func(member, other string) Reason]("replacing_dead",
		"{member} becomes a voter in place of {other}", "")
	ReplacingDeadOut = reason[func(member, doesNotRespond, other string) Reason]("replacing_dead",
		"{member} becomes a learner: it {does not respond}, and {other} takes its place", "")
	SwappingWiped = reason[func(member, other string) Reason]("swapping_wiped",
		"{member} becomes a voter in place of {other}, whose disk is gone", "")
	SwappingWipedOut = reason[func(member, other string) Reason]("swapping_wiped",
		"{member} becomes a learner: {other} takes its place", "")
	SpreadingZones = reason[func(member, other, crowdedZone string, count, voters int) Reason]("spreading_zones",
		"{member} becomes a voter in place of {other}: {crowded zone} has {count} of {voters:vote}", "")
	SpreadingZonesOut = reason[func(member, crowdedZone string, count, voters int, other string) Reason]("spreading_zones",
		"{member} becomes a learner: {crowded zone} has {count} of {voters:vote}, and {other} takes its place", "")
	LearnerExpired = reason[func(member, silent string) Reason]("learner_expired",
		"{member} is removed: it has not responded since it was added {silent} ago", "")
	RemovingDead = reason[func(member, doesNotRespond string) Reason]("removing_dead",
		"{member} is removed: it {does not respond}, and is not needed", "")
	RemovingWiped = reason[func(member string, otherID cluster.NodeID) Reason]("removing_wiped",
		"{member} is removed: its disk is gone, and {other ID} has taken its name", "")
	LeaderZone = reason[func(member, zone, leaderZone string) Reason]("leader_zone",
		"{member} becomes the leader: {zone} is preferred to {leader zone}", "")
	AskedFor     = reason[func(member string) Reason]("asked_for", "{member} is removed, as the plan assumes", "")
	AskedForLead = reason[func(member, other string) Reason]("asked_for",
		"{member} becomes the leader in place of {other}, which is to be removed", "")
)
