package diagnose

// diskRows holds the reasons about snapshots and the disk.
var diskRows = []row{
	{"snapshot_sending", "this node is sending {name} the snapshot at index {index}: {progress}", transferSlow},
	{"snapshot_sending:limited", "this node is sending {name} the snapshot at index {index}: {progress}",
		"wait; to make it faster, restart the voters one at a time with a higher --snapshot-send-rate"},
	{"snapshot_receiving", "this node is receiving the snapshot at index {index} from {name}: {progress}", transferSlow},
	{"snapshot_not_sent", "the snapshot at index {index} did not reach {name}, {time} ago: {error}",
		"fix the cause; the snapshot is sent again by itself, and `muster why` at {name} shows the error there"},
	{"snapshot_not_received", "a snapshot from {name} could not be received, {time} ago: {error}",
		"wait: the transfer continues where it stopped; if it fails again, check the network to {name}"},
	{"snapshot_failed", "this node can't take a snapshot: {error}",
		"fix the cause; it is tried again every second. Until then the log grows, and new members can't catch up"},
	{"snapshot_slow", "this node has been taking a snapshot for {time}; until it is finished, the log grows", checkDisk},
	{"disk_stalled", "the disk of this node has been stalled for {time}: writes to the log don't finish, or take too long",
		checkDisk},
	{"disk_stalled:cluster", "the disk of this node has been stalled for {time}: writes to the log don't finish, or take too long; until it works again, this node leads only if no other voter can", ""},
	{"apply_stalled", "the state machine of this node has been stalled for {time}: it has not finished a batch of commands",
		checkDisk},
	{"disk_low", "{free} of {total} are free on the disk of {directory}; when it is full, this node takes no more writes",
		"free some space there, outside the data directory; or stop this node and move its data directory to a " +
			"larger disk"},
	{"disk_full", "the disk of this node's data directory is full, and it takes no writes: {error}",
		"free some space there, outside the data directory, or raise the file system's quota; the node then " +
			"continues by itself"},
	{"disk_full:snapshot", "a snapshot from {name} could not be received, {time} ago: {error}",
		"free some space on the disk of the data directory; the snapshot is sent again by itself"},
}
