package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about elections and the network between members.
var (
	NoQuorumReachable = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int,
		missing string, more int, clusterName string) Reason](reasoncode.NoQuorumReachable,
		"no leader for {leaderless} (term {term}): {reached} of {voters:voter} can be reached, and {quorum} are "+
			"needed; missing: {missing}",
		"start {more} of the missing members again with their data directories, resume them if they are frozen, "+
			"or repair the network to them; if they run at new addresses, restart this node with those in {--seeds}. "+
			"Only if so many voters are lost for good that fewer than {quorum} are left: "+reform)
	NoQuorumReachableStandby = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int,
		missing, clusterName string) Reason](reasoncode.NoQuorumReachable, "",
		"start the missing members, or repair the network to them: if their region is only cut off, it goes on taking "+
			"writes. Only if it is lost, run `muster recover quorum --cluster {cluster name}` in this region, "+
			"which makes the standbys the voters; writes that have not reached them are lost")
	NoQuorumReachableLost = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int,
		missing string, lost []string, clusterName string) Reason](reasoncode.NoQuorumReachable, "",
		"the data directories of {lost} seem to be lost or outdated. If their latest ones still exist, start the members with them. "+
			"Otherwise the cluster can't get a quorum again, and must be re-formed: "+reform)
	NoQuorumReachableNetwork = advice[func(member string) Advice](
		"enough voters are running: repair the network between them and {member}")
	NoQuorumReachableRefused = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int, missing string) Reason](
		reasoncode.NoQuorumReachable,
		"no leader for {leaderless} (term {term}): {reached} of {voters:voter} can be reached, and {quorum} are "+
			"needed; missing: {missing}",
		"the missing members run, but connections with them are refused: fix the causes that are listed below")
	NoLeader = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int) Reason](reasoncode.NoLeader,
		"no leader for {leaderless} (term {term}): an election is in progress; {reached} of {voters:voter} have "+
			"responded lately, and {quorum} are needed",
		"wait a few election timeouts, then run `muster why` again")
	NoLeaderStuck = reason[func(leaderless time.Duration, term uint64, reached, voters, quorum int) Reason](reasoncode.NoLeader,
		"no leader for {leaderless} (term {term}): elections fail, although {reached} of {voters:voter} can be "+
			"reached, and {quorum} are needed",
		"repair the connections and disks that the other reasons name, and start any voters that are down")
	NoLeaderMembership = reason[func() Reason](reasoncode.NoLeader,
		"only a leader changes the membership", "wait until a leader is elected")
	LeaderNotHeard = reason[func(leader string, term uint64, name string, time time.Duration) Reason]("leader_not_heard",
		"{leader} leads in term {term}, but {name} has not heard from it for {time}",
		"repair the network from {leader} to {name}")
	VoteSplit = reason[func(term uint64, counts string, quorum int) Reason](reasoncode.VoteSplit,
		"the votes of term {term} are split: {counts}; {quorum} are needed",
		"wait: the candidates try again after random times; if it happens often, raise {--election-timeout}")
	PeerUnreachable = reason[func(node string, time time.Duration, err string) Reason](reasoncode.PeerUnreachable,
		"{node} can't be reached for {time}: {error}",
		"start it if it is down, or resume it if it is frozen; otherwise repair the network to it")
	PeerUnreachableRuns = advice[func(name, member string) Advice](
		"{name} is running: repair the network between {member} and {name}")
	PeerUnreachableAll = reason[func(node string, others []string, time time.Duration, err string) Reason](reasoncode.PeerUnreachable,
		"{node} can't be reached by {others} for {time}: {error}", "")
	PeerJoining = reason[func(node, name string) Reason](reasoncode.PeerJoining,
		"{node} runs, but has not heard yet that it was added to the cluster",
		"wait: it learns that when it asks to join again; if that takes long, run `muster why` at {name}")
	PeerMoving = reason[func(node, cause string) Reason](reasoncode.PeerMoving,
		"this node does not accept the new address of {node} yet: {cause}",
		"wait a few seconds; if it takes longer, make sure that the member runs at one address only")
	PeerMovingSelf = reason[func(node, cause string) Reason](reasoncode.PeerMoving,
		"{node} does not accept this node's new address yet: {cause}", "")
	OneWayLink = reason[func(node string, time time.Duration, err, addr, name string) Reason](reasoncode.OneWayLink,
		"this node can't reach {node} for {time}, but hears from it: {error}",
		"repair the network from this node to {addr}, or correct the address that {name} advertises")
	OneWayLinkSilent = reason[func(node string, time time.Duration, name, ownAddr string) Reason](reasoncode.OneWayLink,
		"this node reaches {node}, but has heard nothing from it for {time}",
		"repair the network from {name} to {own addr}, where this node listens; run `muster why` at {name} to see the error there")
	OneWayLinkMembers = reason[func(to, from string, time time.Duration, err, toAddr string) Reason](reasoncode.OneWayLink,
		"{to} has heard nothing from {from} for {time}, but {from} hears {to}: {error}",
		"repair the network from {from} to {to} at {to addr}: check the firewall, the routes and the address that {to} advertises")
	LinkDown = reason[func(from, to string, time time.Duration, err, fromAddr, toAddr string) Reason](reasoncode.LinkDown,
		"{from} and {to} can't reach each other for {time}: {error}",
		"repair the network between {from} at {from addr} and {to} at {to addr}")
	ClockSkew = reason[func(node, difference string) Reason]("clock_skew",
		"the clock of {node} is {difference} this node's",
		"synchronize the clocks, for example with NTP: certificates and the times in logs depend on them")
)
