package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

const checkAgain = "wait; if it takes long, run `muster why`"

// The reasons that `muster check` and `muster status` find by asking all members.
var (
	NotChecked = reason[func(err error) Reason]("not_checked",
		"the cluster can't be checked: {error}",
		"start the member at the endpoint, correct the flags for the connection, or ask another member; "+
			"`muster check --can-stop --member NAME` asks there about a member that is down")
	NoLeaderResponds = reason[func() Reason](reasoncode.LeaderSilent, "no leader responds", checkAgain)
	MemberSilent     = reason[func(member, cause string) Reason]("member_silent",
		"{member} does not respond: {cause}", "start it if it is down; otherwise run `muster why`")
	MemberBehind = reason[func(member, lag string) Reason]("member_behind",
		"{member} has not caught up: it {lag}", checkAgain)
	NotConnected = reason[func(member string) Reason]("not_connected",
		"there is no connection with {member}", checkAgain)
	ChangePlanned = reason[func(change string) Reason]("change_planned",
		"the leader has yet to make a change: {change}", checkAgain)
	NeededForQuorum = reason[func(member string, working, voters, quorum int) Reason]("member_needed",
		"without {member}, {working} of {voters:voter} would work, and a quorum needs {quorum}",
		"repair the other voters first; a cluster with fewer than three voters needs more members")
	NeededForCopies = reason[func(member string, working, copies int) Reason]("member_needed",
		"without {member}, {working:voter} with data would work, and each write needs {copies}",
		"repair the other voters first, add members, or lower min-copies with `muster policy set`")
	NeededForData = reason[func(member string) Reason]("member_needed",
		"the members' data is in doubt, and {member} may have the right copy", "follow the advice of `muster why` first")
)
