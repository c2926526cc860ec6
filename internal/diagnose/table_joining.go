package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Reasons why a node has not joined a cluster yet.
var (
	NoClusterFound = reason[func(addresses []string, clusterName string) Reason]("no_cluster_found",
		"none of {addresses} is in a cluster named \"{cluster name}\", and this node was started only to join",
		"start a member of that cluster, repair the network to it, or correct the addresses; if there is no "+
			"cluster yet, start its founders without {--join-only}, and not with etcd's cluster state existing")
	NoClusterFoundNoAddress = reason[func(clusterName string) Reason]("no_cluster_found",
		"this node was started only to join cluster \"{cluster name}\", but it has no address to ask",
		"start a member of that cluster where discovery finds it, or set its address with {--seeds}")
	NoClusterFoundRefused = reason[func(clusterName string, addresses []string) Reason]("no_cluster_found",
		"this node was started only to join cluster \"{cluster name}\", but was refused by {addresses}",
		"fix the cause that each refusal names")
	JoinPending = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.JoinPending,
		"this node has asked to join cluster {cluster}: {cause}",
		"wait for the leader of that cluster to accept the request; if it takes long, run `muster why` on one of its members")
	JoinPendingNoLeader = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.JoinPending, "",
		"a node can't join without a leader: run `muster why` on a member that has its data, to see which voters "+
			"to start. If they are lost for good, it shows how to use `muster recover quorum`")
	JoinPendingFirst = reason[func(cluster cluster.ClusterID) Reason](reasoncode.JoinPending,
		"this node has found cluster {cluster} and asks to join it", "")
	JoinPendingUnreachable = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.JoinPending,
		"this node has asked to join cluster {cluster}: {cause}",
		"make sure that the leader can reach this node's address, or set another one with {--peer-advertise}")
	RateLimited = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.RateLimited,
		"this node has asked to join cluster {cluster}: {cause}",
		"wait for its turn; run `muster why` on a member to see which nodes are catching up")
	JoinRefused = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.JoinRefused,
		"cluster {cluster} refuses this node: {cause}", "fix the cause that the refusal names; this node keeps asking")
	NotApproved = reason[func(name, addr, itOrAnyone string) Reason](reasoncode.NotApproved,
		"a node named {name} at {addr} asks to join, and needs approval because {it or anyone} could read all data",
		"to approve the node, run `muster approve {addr}` on a member, as root if authentication is enabled; otherwise stop it")
	NotApprovedTaken = reason[func(name, addr, otherName string) Reason](reasoncode.NotApproved,
		"a node named {name} asks to join at {addr}, which is the address of member {other name}",
		"to replace {other name}, start the node with that name and an empty data directory; otherwise stop it")
	NotApprovedSelf = reason[func(cluster cluster.ClusterID, cause string) Reason](reasoncode.NotApproved,
		"this node needs approval to join cluster {cluster}", "{cause}")
	OpenPort = reason[func(ports []string) Reason]("open_port",
		"this member accepts anyone at its {ports}, so new nodes need approval to join",
		"restart one member at a time with a cluster token in {--token-file}, which `muster token new` prints, "+
			"and keep http:// before the client address until each client has a certificate; "+
			"a client port with your own certificate must require client certificates or passwords"+trustedNetwork)
	OpenPortJoinOpen = reason[func(ports []string) Reason]("open_port", "this member accepts anyone at its {ports}", "")
	OpenPortFounder  = reason[func(ports []string) Reason]("open_port",
		"this node accepts anyone at its {ports}, so it founds no cluster; it can only join one that exists",
		"for a new cluster, start all nodes with a cluster token in {--token-file}, which `muster token new` prints"+trustedNetwork)
	JoinsWait = reason[func(count int, nodes []string, limit int) Reason](reasoncode.JoinsWait,
		"{count:new member} are catching up, and no more are added at the same time; waiting to join: {nodes}",
		"wait: {limit} members catch up at a time; `muster status` shows their progress")
	WaitingForLeader = reason[func(addr string) Reason]("waiting_for_leader",
		"this node was added to the cluster and has not heard from its leader yet",
		"make sure that the cluster has a leader, and that the leader can reach this node at {addr}")
)
