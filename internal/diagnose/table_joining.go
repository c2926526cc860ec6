package diagnose

// joiningRows holds the reasons for which a node has not joined a cluster yet.
var joiningRows = []row{
	{"no_cluster_found", "none of {addresses} is in a cluster named \"{cluster name}\", and this node was started with --join-only",
		"start a member of that cluster, or correct the addresses; to found a cluster, start this node without --join-only"},
	{"no_cluster_found:no_address", "this node was started with --join-only to join cluster \"{cluster name}\", but it has no address to ask",
		"start a member of that cluster where discovery finds it, or set its address with --seeds"},
	{"no_cluster_found:refused", "this node was started with --join-only to join cluster \"{cluster name}\", but was refused by {addresses}",
		"fix the cause that each refusal names"},
	{"join_pending", "this node has asked to join cluster {cluster}: {cause}",
		"the leader of that cluster has to accept the request; run `muster why` on one of its members"},
	{"join_pending:first", "this node has found cluster {cluster} and asks to join it", ""},
	{"join_pending:unreachable", "this node has asked to join cluster {cluster}: {cause}",
		"make sure that the leader can reach this node's address, or set another one with --peer-advertise"},
	{"rate_limited", "this node has asked to join cluster {cluster}: {cause}",
		"wait for its turn; run `muster why` on a member to see which nodes are catching up"},
	{"join_refused", "cluster {cluster} refuses this node: {cause}",
		"fix the cause that the refusal names; this node keeps asking"},
	{"joins_wait", "{count:new member} are catching up, and no more are added at the same time; waiting to join: {nodes}",
		"wait: {limit} members catch up at a time; `muster status` shows their progress"},
	{"waiting_for_leader", "this node was added to the cluster and has not heard from its leader yet",
		"make sure that the leader can reach this node at {addr}"},
}
