package diagnose

// stoppedRows holds the reasons for which a node has stopped.
var stoppedRows = []row{
	{"disk_full:stopped", stopped,
		"free some space on the disk of its data directory, and start it again; acknowledged writes are kept"},
	{"disk_failed", stopped,
		"look for disk errors in the system's log. If the disk is sound, start the node again; otherwise move " +
			"its data directory to another disk. If the directory can't be read and the other members have a leader, " +
			"start the node with " + emptyAndJoin},
	{"data_damaged", stopped,
		"follow the advice in the error, and keep the data directory until another member or a backup has all data"},
	{"data_damaged:repairable", stopped, "start the node again with its data directory; `muster serve` does that by itself"},
	{"rolled_back:stopped", stopped, "{fix the cause}"},
	{"old_generation", stopped, "{fix the cause}"},
	{"removed", stopped,
		"to come back, start it with " + emptyAndJoin + "; the old directory can't be used again"},
	{"stopped", stopped, "fix the cause, and start it again with its data directory"},
}
