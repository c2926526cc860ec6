package diagnose

// refusedRows holds the reasons for which a change of the membership is refused.
var refusedRows = []row{
	{"unknown_member", "{ID} is not a member of this cluster", "run `muster members` to see the IDs"},
	{"already_removed", "member {ID} was removed already", "run `muster members` to see the current members"},
	{"last_voter", "{member} is the only voter, and no other member is ready to take its place",
		"start a learner and wait until it has caught up, or stop the cluster instead"},
	{"last_voter:second", "without {member}, one voter would be left, because no learner is ready to take its place yet",
		"wait until a learner has caught up, or remove the learners first"},
	{"below_floor", "without {member}, {left} of {voters:voter} would be left, and the policy keeps at least {min}",
		"add a member and wait until it has caught up, lower the minimum with `muster policy set floor={left}`, or use --below-floor"},
	{"not_voter", "{member} is not a voter, so it has no vote to hand over", "stop the member; it needs no replacement"},
	{"not_learner", "{member} is a voter already", "run `muster members` to see the learners"},
	{"not_learner:wanted", "{member} becomes a voter as soon as the policy needs one more",
		"run `muster why` to see what it waits for"},
	{"not_there", "the member that was announced at {addresses} has not joined yet", "start a node with that peer address"},
	{"is_leader", "{member} is the leader", "transfer leadership first"},
	{"not_leader", "this member is not the leader", "ask the leader"},
	{"no_candidate", "no other voter responds",
		"start the voters that are down; if there are none, add members until there are three"},
	{"no_candidate:named", "{ID} is not a voter that responds", "name a voter that responds"},
}
