package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about the alarms of the etcd API.
var (
	AlarmNoSpace = reason[func(member string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: {member} has reached its quota, or its disk is short of space (alarm NOSPACE)",
		"compact the history, or delete keys and compact; or, if {member} reports disk_reserve, free some space on its disk; "+
			"or, if the store has a quota and has reached it, restart the members one at a time with a larger {--quota-backend-bytes}; "+
			"then run `muster alarm disarm`")
	AlarmNoSpaceGone = reason[func(member string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the alarm NOSPACE was raised for {member}, which is not in this cluster; "+
			"it was removed, or the alarm was restored from a snapshot",
		"run `muster alarm disarm`; a member that is short of space raises the alarm again")
	AlarmNoSpaceCorrupt = reason[func(member string) Reason](reasoncode.AlarmNoSpace, "",
		"follow the advice for the alarm CORRUPT first: that alarm refuses deletes, and `muster alarm disarm` clears both alarms")
	AlarmCorrupt = reason[func(member string) Reason](reasoncode.AlarmCorrupt,
		"no member takes writes: {member} holds other data than the others (alarm CORRUPT)",
		"make sure that all other voters run; then stop {member}, keep a copy of its data directory, start it under the same name with "+
			emptyAndJoin+", wait until it has replaced the old member, and run `muster alarm disarm`")
	AlarmCorruptNeeded = reason[func(member string, id cluster.NodeID) Reason](reasoncode.AlarmCorrupt, "",
		"the quorum needs {member}, so run `muster remove {ID} --below-floor` while it still runs; then keep a copy of its data directory, start it "+
			"with "+emptyAndJoin+", and run `muster alarm disarm`")
	AlarmCorruptLast = reason[func(member string) Reason](reasoncode.AlarmCorrupt, "",
		"{member} is the only voter, so keep its data directory. If its data is right, run `muster alarm "+
			"disarm`; otherwise restore a snapshot, as `muster restore --help` describes")
	AlarmCorruptGone = reason[func(member string) Reason](reasoncode.AlarmCorrupt,
		"no member takes writes: the alarm CORRUPT was raised for {member}, which is no longer in the cluster",
		"check with `etcdctl endpoint hashkv --cluster` that the members agree, then run `muster alarm disarm`")
	AlarmCorruptUnknown = reason[func(clusterName string) Reason](reasoncode.AlarmCorrupt,
		"no member takes writes: the members hold different data, and it is not known which of them is right (alarm CORRUPT)",
		"compare them with `etcdctl endpoint hashkv --cluster`, stop all members, choose the one whose data you "+
			"keep, "+forceNew+"; then run `muster alarm disarm`")
	AlarmUnknown = reason[func(member, alarm string) Reason]("alarm_unknown",
		"an alarm that this release doesn't know is raised for {member}: {alarm}",
		"look it up in the release that raised it; when its cause is gone, run `muster alarm disarm`")
)
