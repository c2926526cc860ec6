package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

// The reasons for which a node has stopped.
var (
	DiskFullStopped = reason[func(err string) Reason](reasoncode.DiskFull, stopped,
		"free some space on the disk of its data directory, and start it again; acknowledged writes are kept")
	DiskFailed = reason[func(err string) Reason]("disk_failed", stopped,
		"look for disk errors in the system's log. If the disk is sound, start the node again; otherwise move "+
			"its data directory to another disk. If the directory can't be read and the other members have a "+
			"leader, start the node with "+emptyAndJoin)
	DataDamaged = reason[func(err string) Reason]("data_damaged", stopped,
		"follow the advice in the error, and keep the data directory until another member, a snapshot or a backup has all data")
	DataDamagedRepairable = reason[func(err string) Reason]("data_damaged", stopped,
		"start the node again with its data directory; `muster serve` does that by itself")
	RolledBackStopped = reason[func(err string, fixTheCause Advice) Reason](reasoncode.RolledBack, stopped, "{fix the cause}")
	OldGeneration     = reason[func(err string, fixTheCause Advice) Reason]("old_generation", stopped, "{fix the cause}")
	Removed           = reason[func(err string) Reason]("removed", stopped,
		"to come back, start it with "+emptyAndJoin+"; the old directory can't be used again")
	Stopped = reason[func(err string) Reason](reasoncode.Stopped, stopped,
		"fix the cause, and start it again with its data directory")
)
