package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// The reasons for which a change of the membership is refused.
var (
	UnknownMember = reason[func(id cluster.NodeID) Reason](reasoncode.UnknownMember,
		"{ID} is not a member of this cluster", "run `muster members` to see the IDs")
	AlreadyRemoved = reason[func(id cluster.NodeID) Reason](reasoncode.AlreadyRemoved,
		"member {ID} was removed already", "run `muster members` to see the current members")
	LastVoter = reason[func(member string) Reason](reasoncode.LastVoter,
		"{member} is the only voter with the data, and no other member is ready to take its place",
		"start a learner and wait until it has caught up, or stop the cluster instead")
	LastVoterSecond = reason[func(member string) Reason](reasoncode.LastVoter,
		"without {member}, one voter would be left, because no learner is ready to take its place yet",
		"wait until a learner has caught up, or remove the learners first")
	BelowFloor = reason[func(member string, left, voters, min int) Reason](reasoncode.BelowFloor,
		"without {member}, {left} of {voters:voter} would be left, and the policy keeps at least {min}",
		"add a member and wait until it has caught up, lower the minimum with `muster policy set floor={left}`, "+
			"or use {remove --below-floor}")
	BelowMinCopies = reason[func(member string, left, minCopies int) Reason](reasoncode.BelowFloor,
		"without {member}, {left:voter} with data would be left, and min-copies is {min copies}, so writes would be refused",
		"add a member and wait until it has caught up, run `muster policy set min-copies={left}`, or use {remove --below-floor}")
	NotVoter = reason[func(member string) Reason]("not_voter",
		"{member} is not a voter, so it has no vote to hand over", "stop the member; it needs no replacement")
	NotLearner = reason[func(member string) Reason](reasoncode.NotLearner,
		"{member} is a voter already", "run `muster members` to see the learners")
	NotLearnerWanted = reason[func(member string) Reason](reasoncode.NotLearner,
		"{member} becomes a voter as soon as the policy needs one more", "run `muster why` to see what it waits for")
	NotThere = reason[func(addresses string) Reason](reasoncode.NotThere,
		"the member that was announced at {addresses} has not joined yet", "start a node with that peer address")
	IsLeader    = reason[func(member string) Reason](reasoncode.IsLeader, "{member} is the leader", "transfer leadership first")
	NotLeader   = reason[func() Reason](reasoncode.NotLeader, "this member is not the leader", "ask the leader")
	NoCandidate = reason[func() Reason](reasoncode.NoCandidate,
		"no other voter responds", "start the voters that are down; if there are none, add members until there are three")
	NoCandidateNamed = reason[func(id cluster.NodeID) Reason](reasoncode.NoCandidate,
		"{ID} is not a voter that responds", "name a voter that responds")
)
