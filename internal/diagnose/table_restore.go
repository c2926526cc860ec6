package diagnose

import (
	"strings"

	"github.com/musterhq/muster/event"
)

var restoreRows = []row{
	{"restore_waits_for_seed",
		"this node was restored from a snapshot, and has to know what each seed holds before it serves; {node} does not respond: {error}",
		"start that node, restored from the same file or with an empty data directory; if it is gone for good, start the restored nodes with --seeds that omit it"},
	{"waiting_for_restored_node",
		"{node} was restored from a snapshot; this node will join the cluster that the restored nodes found",
		askThatNode},
	{"restored_node_missing",
		"{node} was restored from a snapshot and no longer responds; it may have founded a cluster",
		"start it again, or start a node with an empty data directory at its address"},
	{"conflict_snapshots_differ",
		"{node} was restored from a different snapshot than this node, or with different options ({its backup} there, {backup} here); neither serves",
		"stop the node that has the wrong data and delete its data directory; then start it empty, or restore the same file with the same options first"},
	{"conflict_restored_node",
		"this node was restored from a snapshot, but {node} is in cluster {its cluster}, which was not founded from that snapshot; this node does not serve",
		"to go back to the snapshot, stop all members of that cluster, and start them restored from the same file or with empty data directories; to keep that cluster, start this node with an empty data directory"},
	{"restore_blocked",
		"this node was restored from a snapshot, but {node} has already agreed to found an empty cluster",
		"start that node with an empty data directory"},
	{"conflict_reformed_twice",
		"`muster recover force-new` was run on two members: {node} is in the other of the two clusters",
		"keep one of the two: start the members of the other with empty data directories, so that they join; what was acknowledged there is lost"},
	{"conflict_reformed_twice:waits",
		"`muster recover force-new` was run on two members: {node} is in the other of the two clusters, so this node does not serve",
		"keep one of the two: start the other with an empty data directory, so that it joins; if that node is gone for good, restart this node"},
	{"data_differs",
		"the data of {member} differs from that of the other members, so its clients may read wrong values",
		"stop {member}, and start it with an empty data directory and the same name"},
	{"data_differs:unknown",
		"the data of {members} is not the same, and no majority shows which is right",
		"start the members that are down; or compare the keys with `etcdctl get`, and start the members that are wrong with empty data directories, one at a time"},
}

// IsConflict reports whether r means that nodes of one cluster name hold different histories.
// Only an operator can end such a conflict.
func IsConflict(r event.Reason) bool { return strings.HasPrefix(r.Code, "conflict_") }
