package diagnose

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// The reasons for which a node has not founded a cluster yet.
var (
	SeedUnreachable = reason[func(node string, time time.Duration, err string) Reason](reasoncode.SeedUnreachable,
		"{node} has not responded for {time}: {error}",
		"start that node, or repair the network to it; if the address is wrong, correct the seeds on every node")
	SeedUnreachableYet = reason[func(node, err string) Reason](reasoncode.SeedUnreachable,
		"{node} has not responded yet: {error}", "")
	AddressSilent = reason[func(node string, time time.Duration, err string) Reason](reasoncode.SeedUnreachable,
		"{node} may be in a cluster, so this node founds none; it has not responded for {time}: {error}",
		"start that node, or repair the network to it; if it is gone for good, remove its address from the discovery "+
			"source, or restart every node without it in {--seeds} (with multicast, just restart them); if the source "+
			"can't be changed, restart the founders with only their own addresses in {--seeds}, and without {--expect} "+
			"and {--discover}")
	SeedRefuses = reason[func(node, cause string, fixTheCause Advice) Reason]("seed_refuses",
		"{node} refuses this node: {cause}", "{fix the cause}")
	SeedRemoved = reason[func(node string) Reason]("seed_removed",
		"{node} was removed from a cluster and can't found another one with the same data directory",
		"start that node with an empty data directory")
	SeedsDiffer = reason[func(node string, itsSeeds, seeds []string) Reason]("seeds_differ",
		"{node} has the seeds {its seeds}, but this node has {seeds}", "start every founder with the same seeds, in any order")
	SeedsDifferExpect = reason[func(node string, itsExpect int, seeds []string) Reason]("seeds_differ",
		"{node} expects any {its expect} founders, but this node founds a cluster with its seeds {seeds}", sameExpect)
	SeedsDifferNone = reason[func(node string) Reason]("seeds_differ",
		"{node} was started without seeds, to run alone or to join, and can't found a cluster with this node",
		"start every founder with the same seeds and without {--join-only}; with etcd's flags, give every founder "+
			"the cluster state new")
	ExpectDiffers = reason[func(node string, itsExpect, expect int) Reason]("expect_differs",
		"{node} expects {its expect} founders, but this node expects {expect}", sameExpect)
	ExpectDiffersSeeds = reason[func(node string, itsSeeds []string) Reason]("expect_differs",
		"{node} founds a cluster with its seeds {its seeds}, but this node expects a number of founders", "")
	ClusterNameDiffers = reason[func(node, itsClusterName, clusterName string) Reason]("cluster_name_differs",
		"{node} belongs to a cluster named \"{its cluster name}\", this node to \"{cluster name}\"",
		"start both with the same {--cluster}, or remove the address from the seeds")
	ClusterNameDiffersRefused = reason[func(node, clusterName string) Reason]("cluster_name_differs",
		"{node} belongs to a cluster with another name than \"{cluster name}\"", "")
	VersionDiffers = reason[func(node, cause string) Reason]("version_differs",
		"{node} and this node can't be in one cluster: {cause}", upgradeInSteps)
	SameNodeTwice = reason[func(otherAddr, addr string) Reason]("same_node_twice",
		"the addresses {other addr} and {addr} lead to the same node",
		"list every founder once; if these are two nodes, one has a copy of the other's data directory, which must be emptied")
	SameName = reason[func(otherAddr, addr string) Reason]("same_name",
		"the nodes at {other addr} and {addr} have the same name",
		"start one of them with another {--name} and an empty data directory")
	SameAddress = reason[func(otherAddr, addr string) Reason]("same_address",
		"the nodes at {other addr} and {addr} advertise the same peer address",
		"start each with an address in {--peer-advertise} at which the others can reach it")
	NotASeed = reason[func(seeds []string) Reason]("not_a_seed",
		"this node is not one of the seeds {seeds}; it will join the cluster when they have founded it",
		"wait for the seeds; to make this node a founder, add its address to the seeds of every node")
	OneSeed = reason[func(seeds []string) Reason]("one_seed",
		"the seeds are {seeds}, but founding a cluster with seeds needs at least two",
		"list the addresses of all founders, or use {--single} to found a cluster of one node")
	WaitingForCoordinator = reason[func(count int, name string) Reason](reasoncode.WaitingForCoordinator,
		"all {count} seeds respond; {name} will found the cluster", askThatNode)
	WaitingForCoordinatorExpect = reason[func(founders, name string) Reason](reasoncode.WaitingForCoordinator,
		"{founders} can reach each other; {name} will found the cluster", "")
	WaitingForPromises = reason[func(name string) Reason](reasoncode.WaitingForPromises,
		"this node waits until {name} agrees to found the cluster", askThatNode)
	WaitingForAcceptance = reason[func(name string) Reason](reasoncode.WaitingForAcceptance,
		"this node waits until {name} accepts the new cluster", askThatNode)
	FounderRefuses = reason[func(name, cause string) Reason]("founder_refuses",
		"{name} refuses to found a cluster with this node: {cause}",
		"fix the cause that the refusal names; this node keeps asking")
	AcceptedGenesisBlocks = reason[func(gone []string, orGiveThemUp Advice) Reason]("accepted_genesis_blocks",
		"an earlier attempt to found a cluster included {gone}, which no longer respond; that attempt may have succeeded",
		"start them again with their data; {or give them up}")
	AcceptedGenesisBlocksSeveral = reason[func(accepted, gone []string, goneNames string) Reason]("accepted_genesis_blocks",
		"there are conflicting attempts to found a cluster: {accepted} agreed to take part together with {gone}, "+
			"which no longer respond; an operator has to decide which attempt to abandon",
		"if they are gone for good, run `muster abandon-genesis --gone {gone names}` on each node that agreed to "+
			"found a cluster with them; leave out the names that a node doesn't know")
	AcceptedGenesisBlocksAbandoned = reason[func(accepted []string) Reason]("accepted_genesis_blocks",
		"{accepted} agreed to found a cluster that an operator has abandoned on this node",
		"start those nodes with empty data directories; they are in no cluster, so no data is lost")
	AcceptedGenesisBlocksUnreadable = reason[func() Reason]("accepted_genesis_blocks",
		"one of the founders has stored the founding of a cluster in a format that this version can't read",
		"start all founders with the version of muster that wrote it")
	ConflictAcceptedGenesis = reason[func(node string, itsCluster, acceptedCluster cluster.ClusterID, coFounders string) Reason](
		reasoncode.ConflictAcceptedGenesis,
		"{node} is in cluster {its cluster}, but this node has agreed to found cluster {accepted cluster} with "+
			"{co-founders}; that cluster may exist too",
		"start one of those nodes with its data; if they are gone for good, start this node with "+emptyAndJoin)
	SingleAfterAccept = reason[func(coFounders string) Reason]("single_after_accept",
		"this node has agreed to found a cluster with {co-founders}, so it doesn't found another one alone",
		"start it with its previous seeds; if the other founders are gone for good, start it with an empty data directory")
	ConflictTwoClusters = reason[func(clusterName, clusters string) Reason](reasoncode.ConflictTwoClusters,
		"there are different clusters named \"{cluster name}\": {clusters}; this node joins neither",
		"stop the wrong cluster, or restart this node without its addresses in the seeds")
	ConflictTwoClustersMember = reason[func(clusterName string, cluster cluster.ClusterID, members []string,
		otherCluster cluster.ClusterID) Reason](reasoncode.ConflictTwoClusters,
		"two clusters are named \"{cluster name}\": this node is in {cluster}, and {members} in {other cluster}; "+
			"two clusters can't be merged",
		"keep the cluster that has the data: save a snapshot of the other one, stop all its nodes, and start "+
			"each with "+emptyAndJoin+"; or keep both, and restart their nodes without the addresses of the "+
			"other cluster in the seeds and the discovery")
	ClusterSilent = reason[func(node string, itsCluster cluster.ClusterID, time time.Duration) Reason]("cluster_silent",
		"{node} is in cluster {its cluster} but has not responded for {time}",
		"start that node again, or repair the network to it; if its cluster is gone for good, restart this node "+
			"without that address in the seeds and discovery of any node")
	ClusterExpectsNode = reason[func(node string) Reason](reasoncode.ClusterExists,
		"{node} is in a cluster that has a member with this node's name and address; this node waits to join that "+
			"cluster, and founds no other",
		"start the members of that cluster, or repair the network to them; if that cluster is gone for good, "+
			"start this node with an empty data directory")
	ClusterRefusesNode = reason[func(node, cause string) Reason](reasoncode.ClusterExists,
		"{node} is in a cluster and has refused this node, so this node founds no other: {cause}",
		"start this node with a cluster token or join token, certificates and a release that this cluster accepts; to found another cluster, "+
			"start this node with an empty data directory, and without that address in its seeds and discovery")
	ClusterMayExist = reason[func(node, cause string) Reason](reasoncode.ClusterExists,
		"{node} may be in a cluster, so this node founds none; the connection to it was refused: {cause}",
		"give both nodes the same cluster token, join token or certificate authority; if that node is gone or has nothing to do with "+
			"this cluster, restart this node without that address in the seeds and discovery of any node")
	ClusterKnownToPeer = reason[func(node string) Reason](reasoncode.ClusterExists,
		"{node} has seen signs of an existing cluster, so this node founds none", "run `muster why` on that node")
	ConflictFoundedAgain = reason[func(node string, itsCluster cluster.ClusterID, clusterName string) Reason](
		reasoncode.ConflictFoundedAgain,
		"{node} expects this node in cluster {its cluster}, but this node was started with an empty data directory while "+
			"it could not be reached, and has founded a second cluster; it serves nothing",
		"run `muster snapshot save FILE --allow-doubtful` if you need what was written here, then start this node with an empty data directory "+
			"while the other cluster runs; to keep this cluster instead, stop the members of the other one and this node, "+
			"run `muster recover force-new --data-dir DIR --cluster {cluster name}` on this node, and start it")
	ConflictFoundedAgainSeveral = reason[func(node, founder string, itsCluster cluster.ClusterID, clusterName string) Reason](
		reasoncode.ConflictFoundedAgain,
		"{node} expects {founder} in cluster {its cluster}, but that node was started with an empty data directory while "+
			"it could not be reached, and has founded this second cluster; its members serve nothing",
		"run `muster snapshot save FILE --allow-doubtful` on each member if you need what was written here, "+
			"stop all members of this cluster, and start "+
			"each with an empty data directory, {--join-only} and the other cluster's members in {--seeds}; to keep this cluster "+
			"instead, stop the members of the other one, and run `muster recover quorum --cluster {cluster name}`")
	RolledBack = reason[func() Reason](reasoncode.RolledBack,
		"a cluster has this node as a voter, but this data directory doesn't contain that cluster: it is an old copy", startAsNew)
	StateUnreadable = reason[func() Reason]("state_unreadable",
		"this node has stored the founding of a cluster in a format that this version can't read",
		"start the version of muster that wrote this data directory")
	TooManyEligible = reason[func(count, expect int, nodes string, twice, majority int) Reason]("too_many_eligible",
		"{count} nodes want to found a cluster of {expect} ({nodes}); that could lead to two clusters, so they wait",
		"stop nodes until fewer than {twice} are left, and start them again once the cluster is founded; or "+
			"start all with {--expect} {majority} or more")
	TooFewEligible = reason[func(count, expect int, nodes string) Reason]("too_few_eligible",
		"{count} of the {expect} founders are available: {nodes}",
		"start more nodes with {--expect} {expect}, each with the address of at least one other node")
	WaitingForFirstAnswer = reason[func(node string) Reason]("waiting_for_first_answer",
		"this node has just met {node} and waits for that node's list of reachable nodes",
		"wait a few seconds, then run `muster why` again")
	WaitingForFirstAnswerNone = reason[func(node string) Reason]("waiting_for_first_answer",
		"this node waits for the first response from {node}", "")
	WaitingForMembers = reason[func() Reason]("waiting_for_first_answer",
		"this node founds a cluster in a moment, unless a member of an existing cluster connects to it", "")
	WaitingForOwnName = reason[func(addr, err string, time time.Duration) Reason]("waiting_for_first_answer",
		"this node can't reach itself at {addr}, so the members of an existing cluster may not reach it either: {error}",
		"wait: if the name doesn't lead to this node within {time}, it founds a cluster anyway; to avoid the wait, "+
			"correct {--peer-advertise}; if it has lost its data directory, restart it with {--join-only} and the "+
			"other members as {--seeds}")
	NotMutuallyVisible = reason[func(expect int, links string) Reason]("not_mutually_visible",
		"founding needs {expect} nodes that can all reach each other, but connections are missing: {links}",
		"repair the network between them; each must reach all the others at their peer addresses")
	OthersFound = reason[func(founders string) Reason]("others_found",
		"{founders} will found the cluster, and this node will join it",
		"wait; if it takes long, run `muster why` on those nodes")
	WaitingForHolder = reason[func(node string) Reason]("waiting_for_holder",
		"{node} has agreed to found a cluster with other nodes, and this node waits for the result",
		"run `muster why` on that node: it names the missing founders, and what to do if they are gone for good")
	CoFounderMissing = reason[func(coFounders, missing string, orGiveThemUp Advice) Reason]("co_founder_missing",
		"this node has agreed to found a cluster with {co-founders}, but {missing} doesn't respond",
		"start it again with its data; {or give them up}, and remove their addresses from the seeds and discovery of all nodes")
	CoFounderMissingChanged = reason[func(coFounders, missing string) Reason]("co_founder_missing",
		"this node has agreed to found a cluster with {co-founders}, but {missing} can't found a cluster with it any more",
		"start it again with its data, and with the same {--expect}, {--cluster}, cluster token or join token, and TLS settings as this node")
	JoinsOnly = reason[func(node string) Reason]("joins_only",
		"{node} was started to run alone or to join a cluster, and doesn't found one with this node",
		"start another node in its place, or start that one with {--expect}")
	Pinned = reason[func(pin cluster.ClusterID, pinFile string) Reason]("pinned",
		"this node's pin file says that the node was in cluster {pin}, but its data directory doesn't contain "+
			"that cluster; it waits for a member of that cluster, and founds or joins no other",
		startPinned+"to give up cluster {pin} for good, delete {pin file} and restart this node")
	PinNamesAnotherCluster = reason[func(node string, itsCluster cluster.ClusterID, pinFile string) Reason](
		"pin_names_another_cluster",
		"{node} is in cluster {its cluster}, but this node's pin file names another cluster",
		"if this node should join that cluster, delete {pin file} and restart this node; otherwise stop the other node")
	SeedPinned = reason[func(node string, itsPin cluster.ClusterID) Reason]("seed_pinned",
		"the pin file of {node} says that it was in cluster {its pin}, but it has lost its data directory; it founds no other cluster",
		startPinned+"to give up that cluster, delete the pin file of every node that has one, and restart those nodes")
	AbandonedGenesisExists = reason[func(itsCluster cluster.ClusterID, node string) Reason]("abandoned_genesis_exists",
		"an operator has abandoned the founding of cluster {its cluster} on this node, but {node} is a member of "+
			"that cluster, which has this node as a voter", startAsNew)
	DiscoveryFailed = reason[func(source string, err error) Reason]("discovery_failed",
		"the discovery source {source} fails: {error}",
		"fix the error; the node retries the source by itself. You can also list addresses with {--seeds}")
	DiscoveryFoundNothing = reason[func(source string) Reason]("discovery_found_nothing",
		"the discovery source {source} has found no other node yet",
		"start the other nodes, or correct the settings of {--discover}; this node keeps looking")
)
