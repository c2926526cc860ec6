package diagnose

// joiningRows holds the reasons for which a node has not joined a cluster yet.
var joiningRows = []row{
	{"no_cluster_found", "none of {addresses} is in a cluster named \"{cluster name}\", and this node was started with --join-only",
		"start a member of that cluster, repair the network to it, or correct the addresses; if there is no " +
			"cluster yet, start its founders without --join-only"},
	{"no_cluster_found:no_address", "this node was started with --join-only to join cluster \"{cluster name}\", but it has no address to ask",
		"start a member of that cluster where discovery finds it, or set its address with --seeds"},
	{"no_cluster_found:refused", "this node was started with --join-only to join cluster \"{cluster name}\", but was refused by {addresses}",
		"fix the cause that each refusal names"},
	{"join_pending", "this node has asked to join cluster {cluster}: {cause}",
		"wait for the leader of that cluster to accept the request; if it takes long, run `muster why` on one of " +
			"its members"},
	{"join_pending:no_leader", "",
		"a node can't join without a leader: run `muster why` on a member that has its data, to see which voters " +
			"to start. If they are lost for good, it shows how to use `muster recover force-new`"},
	{"join_pending:first", "this node has found cluster {cluster} and asks to join it", ""},
	{"join_pending:unreachable", "this node has asked to join cluster {cluster}: {cause}",
		"make sure that the leader can reach this node's address, or set another one with --peer-advertise"},
	{"rate_limited", "this node has asked to join cluster {cluster}: {cause}",
		"wait for its turn; run `muster why` on a member to see which nodes are catching up"},
	{"join_refused", "cluster {cluster} refuses this node: {cause}",
		"fix the cause that the refusal names; this node keeps asking"},
	{"not_approved", "a node named {name} at {addr} asks to join, and needs approval because it could read all data",
		"to approve the node, run `muster approve {addr}` on a member, as root if authentication is enabled; otherwise stop it"},
	{"not_approved:taken", "a node named {name} asks to join at {addr}, which is the address of member {other name}",
		"to replace {other name}, start the node with that name and an empty data directory; otherwise stop it"},
	{"not_approved:self", "this node needs approval to join cluster {cluster}", "{cause}"},
	{"join_open", "authentication is enabled, but any node that reaches the peer port can join and read all data, as before the upgrade",
		"when all members are upgraded, run `muster policy set join=approved` as root; to keep joining open, set join=open"},
	{"joins_wait", "{count:new member} are catching up, and no more are added at the same time; waiting to join: {nodes}",
		"wait: {limit} members catch up at a time; `muster status` shows their progress"},
	{"waiting_for_leader", "this node was added to the cluster and has not heard from its leader yet",
		"make sure that the cluster has a leader, and that the leader can reach this node at {addr}"},
}
