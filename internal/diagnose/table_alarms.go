package diagnose

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about the alarms of the etcd API.
var (
	AlarmNoSpaceQuota = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the store has reached its quota on {members} (alarm NOSPACE)",
		"compact the history, or delete keys and compact; or restart the members one at a time with a larger "+
			"{--quota-backend-bytes}; then run `muster alarm disarm`")
	AlarmNoSpaceDisk = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: disk space is short on {members} (alarm NOSPACE)",
		"free some space there, outside the data directory; or, if the store fills the disk, compact the history, or delete keys "+
			"and compact. The alarm then ends by itself")
	AlarmNoSpaceOver = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the alarm NOSPACE is still raised for {members}, where neither the quota nor the disk refuses puts now",
		"run `muster alarm disarm`; if the alarm returns, the store is close to its quota: compact the history, or delete keys "+
			"and compact, or restart the members one at a time with a larger {--quota-backend-bytes}")
	AlarmNoSpace = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the alarm NOSPACE is raised for {members}; whether for the quota or the disk is not known here",
		"start each of them that is down, and run `muster why` there; when there is room, run `muster alarm disarm`")
	AlarmNoSpaceGone = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the alarm NOSPACE was raised for {members}, which this cluster doesn't have; "+
			"an alarm outlasts the removal of its member, and a restore from a snapshot",
		"run `muster alarm disarm`; a member that is short of space raises the alarm again")
	AlarmNoSpaceCorrupt = reason[func(members []string) Reason](reasoncode.AlarmNoSpace,
		"no member takes puts: the alarm NOSPACE is raised for {members}",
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
