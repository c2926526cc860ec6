package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about nodes restored from a snapshot, and nodes whose logs have diverged.
var (
	RestoreWaitsForSeed = reason[func(node, err string) Reason]("restore_waits_for_seed",
		"this node was restored from a snapshot, and has to know what each seed holds before it serves; {node} does not respond: {error}",
		"start that node, restored from the same file or with an empty data directory; if it is gone for good, "+
			"start the restored nodes without its address in {--seeds}")
	RestoreWaitsForListedSeed = reason[func(node, err string) Reason]("restore_waits_for_seed", "",
		"start that node, restored from the same file or with an empty data directory; if it is gone for good, stop the "+
			"restored nodes, move their data directories away, restore each again without that node in {restore --seeds}, "+
			"and start them without it in {--seeds}")
	WaitingForRestoredNode = reason[func(node, name string) Reason]("waiting_for_restored_node",
		"{node} was restored from a snapshot; this node will join the cluster that the restored nodes found", askThatNode)
	RestoredNodeMissing = reason[func(node string) Reason]("restored_node_missing",
		"{node} was restored from a snapshot and no longer responds; it may have founded a cluster",
		"start it again, or start a node with an empty data directory at its address; if neither is possible, "+
			"stop all nodes, delete their data directories, and restore again")
	ConflictSnapshotsDiffer = reason[func(node string, origins []string) Reason](reasoncode.ConflictSnapshotsDiffer,
		"{node} was restored from a different snapshot than this node, with different options, or by an earlier "+
			"release, so neither serves: {origins}",
		"choose the node whose data you keep. The newest data has the highest revision or, among directories of etcd, the highest "+
			"last_term and then last_index; each restore has printed them. Stop the nodes with another snapshot, and move their "+
			"data directories away. Then start them empty, or restore the same file with the same options first")
	ConflictSnapshotsDifferInAge = reason[func(node string, origins, keep, others []string) Reason](
		reasoncode.ConflictSnapshotsDiffer, "",
		"first start any restored node that is not listed, because its data may be newer. Of those listed, keep the data of "+
			"{keep}, which is the newest: stop {others}, move the data directory away there, and start again with an empty one. "+
			"To serve older data instead, restore that snapshot on all nodes")
	ConflictRestoredNode = reason[func(node string, itsCluster cluster.ClusterID) Reason](reasoncode.ConflictRestoredNode,
		"this node was restored from a snapshot, but {node} is in cluster {its cluster}, which was not founded "+
			"from that snapshot; this node does not serve",
		"to go back to the snapshot, stop all members of that cluster, and start them restored from the same "+
			"file or with empty data directories; to keep that cluster, start this node with "+emptyAndJoin)
	RestoreBlocked = reason[func(node string) Reason]("restore_blocked",
		"this node was restored from a snapshot, but {node} has already agreed to found an empty cluster",
		"start that node with an empty data directory")
	ConflictReformedTwice = reason[func(node string) Reason](reasoncode.ConflictReformedTwice,
		"the cluster was re-formed around two different members: {node} is in the other of the two clusters",
		"keep one of the two: start each member of the other with "+emptyAndJoin+"; what was acknowledged there is lost")
	ConflictReformedTwiceWaits = reason[func(node string) Reason](reasoncode.ConflictReformedTwice,
		"the cluster was re-formed around two different members: {node} is in the other of the two clusters, so this node does not serve",
		"keep one of the two nodes, and start the other with "+emptyAndJoin+"; if {node} is gone for good, restart this node")
	Rejoining = reason[func(progress string) Reason](reasoncode.JoinPending,
		"the cluster was re-formed from another member; this node keeps its files until it has joined again: {progress}",
		"start the member from which the cluster was re-formed; if it runs, run `muster why` there")
	ConflictLogsDiffer = reason[func(keep string, first, last uint64, others []string, theirLast uint64, clusterName string) Reason](
		reasoncode.ConflictLogsDiffer,
		"the cluster has stopped, because acknowledged writes were lost, as when a disk is put back to an older state: "+
			"{keep} has the committed log entries {first} to {last}, which are missing on {others}, "+
			"where the log is now committed up to index {their last}",
		"keep the data directory of {keep}. Then "+reform+". Move the data directories of the members that then stop aside, "+
			"because they hold what was written since, and start each with "+emptyAndJoin+
			". Only if the data directory of {keep} is lost, stop all members, and run "+
			"`muster recover force-new --outdated --data-dir DIR --cluster {cluster name}` on another member instead")
	ConflictLogsDifferWitness = reason[func(witness string, first, last uint64, clusterName string) Reason](
		reasoncode.ConflictLogsDiffer,
		"the cluster has stopped, because acknowledged writes were lost, as when a disk is put back to an older state: "+
			"the witness {witness} has confirmed the log entries {first} to {last}, which no running member with data has",
		"start any member that is down, because it may have those writes. Otherwise they are only in a backup, or in a newer "+
			"copy of a disk. To continue without them, "+reform)
	DataDiffers = reason[func(member string) Reason](reasoncode.DataDiffers,
		"the data of {member} differs from that of the other members, so it serves no data",
		"make sure that the other voters run and are a majority, and add voters first if they are not; then stop "+
			"{member}, keep a copy of its data directory, and start it under the same name with "+emptyAndJoin)
	DataDiffersUnknown = reason[func(members []string, clusterName string) Reason](reasoncode.DataDiffers,
		"the data of {members} is not the same, and no majority shows which is right",
		"start the members that are down. If all run, compare their keys, stop them, choose the one whose data you keep, "+forceNew)
)
