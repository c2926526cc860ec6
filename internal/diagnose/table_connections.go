package diagnose

// connectionRows holds the reasons for which a connection between nodes is refused.
var connectionRows = []row{
	{"peer_refuses", "{node} refuses this node: {cause}", "{fix the cause}"},
	{"peer_refused", "this node refuses {node}: {cause}", "{fix the cause}"},
	{"peer_refused:tries", "this node refuses {node}: {cause} ({tries:attempt}, the last one {time} ago)", ""},
	{"removed_knocks", "this node refuses {node}: {cause} ({tries:attempt}, the last one {time} ago)",
		"{fix the cause}. This notice ends five minutes after the last attempt"},
	{"peer_rolled_back", "{node} is not trusted: {cause}", "{fix the cause}"},
	{"other_node_there", "another node than {name} ({ID}) responds at its address {addr}: {name} has lost its disk, or another node has taken over its address",
		"start {name} again with its data directory. If its data is gone, a new node with the same name takes " +
			"its place; or add another member, and then run `muster remove {ID}`"},
	{"other_node_there:returned", "{name} runs at {addr} with its earlier data directory again, but the cluster still lists the node that was to replace it ({ID})",
		"leave {name} running, and run `muster remove {ID}`"},
	{"other_node_there:no_leader", "",
		"start {name} again with its data directory; if its data is gone, follow the advice for the missing leader"},
	{"other_node_there:member", "",
		"the node there is in a cluster: run `muster status` on it first. If that cluster works and has the " +
			"data, but doesn't list this node, start this node with " + emptyAndJoin},
	{"tls_certificate_expired", noTLS,
		"renew the certificate; the new file is read at the next attempt, and nothing needs to be restarted"},
	{"tls_not_yet_valid", noTLS,
		"make sure that the clocks of both machines are right; otherwise wait, or use another certificate"},
	{"tls_unknown_authority", noTLS,
		"give all members certificates of the same authority, and the authority's certificate with --peer-tls-ca"},
	{"tls_certificate_refused", noTLS,
		"run `muster why` on the other side. A member's certificate needs the extended key usages serverAuth and clientAuth; with --peer-tls-system-roots it must also name the host that is dialled"},
	{"tls_expected", noTLS,
		"start all members with --peer-tls-cert, --peer-tls-key and --peer-tls-ca, or all with --peer-auto-tls, or all without"},
	{"tls_files", noTLS, "fix the files; they are read at the next attempt, and nothing needs to be restarted"},
}
