package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// The reasons for the changes that `muster plan` lists.
var (
	Promoting = reason[func(member string, voters, target int) Reason](reasoncode.Promoting,
		"{member} becomes a voter: the cluster has {voters} of {target:voter}", "")
	PromotingRequested = reason[func(member, other string) Reason](reasoncode.Promoting,
		"{member} becomes a voter in place of {other}: it was added as a voter, and {other} was not", "")
	Demoting = reason[func(member string, voters, target int) Reason](reasoncode.Demoting,
		"{member} becomes a learner: there are {voters:voter}, and the cluster needs {target}", "")
	DemotingForRequested = reason[func(member, other string) Reason](reasoncode.Demoting,
		"{member} becomes a learner: {other} was added as a voter, and takes its place", "")
	DemotingDead = reason[func(member, doesNotRespond string) Reason](reasoncode.DemotingDead,
		"{member} becomes a learner: it {does not respond}, and the quorum is easier to reach without it", "")
	ReplacingDead = reason[func(member, other string) Reason](reasoncode.ReplacingDead,
		"{member} becomes a voter in place of {other}", "")
	ReplacingDeadOut = reason[func(member, doesNotRespond, other string) Reason](reasoncode.ReplacingDead,
		"{member} becomes a learner: it {does not respond}, and {other} takes its place", "")
	SwappingWiped = reason[func(member, other string) Reason](reasoncode.SwappingWiped,
		"{member} becomes a voter in place of {other}, whose disk is gone", "")
	SwappingWipedOut = reason[func(member, other string) Reason](reasoncode.SwappingWiped,
		"{member} becomes a learner: {other} takes its place", "")
	SpreadingZones = reason[func(member, other, crowdedZone string, count, voters int) Reason](reasoncode.SpreadingZones,
		"{member} becomes a voter in place of {other}: {crowded zone} has {count} of {voters:vote}", "")
	SpreadingZonesOut = reason[func(member, crowdedZone string, count, voters int, other string) Reason](reasoncode.SpreadingZones,
		"{member} becomes a learner: {crowded zone} has {count} of {voters:vote}, and {other} takes its place", "")
	LearnerExpired = reason[func(member, silent string) Reason](reasoncode.LearnerExpired,
		"{member} is removed: it has not responded since it was added {silent} ago", "")
	RemovingDead = reason[func(member, doesNotRespond string) Reason](reasoncode.RemovingDead,
		"{member} is removed: it {does not respond}, and is not needed", "")
	RemovingWiped = reason[func(member string, otherID cluster.NodeID) Reason](reasoncode.RemovingWiped,
		"{member} is removed: its disk is gone, and {other ID} has taken its name", "")
	LeaderZone = reason[func(member, zone, leaderZone string) Reason](reasoncode.LeaderZone,
		"{member} becomes the leader: {zone} is preferred to {leader zone}", "")
	AskedFor     = reason[func(member string) Reason](reasoncode.AskedFor, "{member} is removed, as the plan assumes", "")
	AskedForLead = reason[func(member, other string) Reason](reasoncode.AskedFor,
		"{member} becomes the leader in place of {other}, which is to be removed", "")
)
