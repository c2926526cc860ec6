package diagnose

// alarmRows holds the reasons about the alarms of the etcd API.
var alarmRows = []row{
	{"alarm_nospace", "no member takes puts: the store of {member} exceeded its quota (alarm NOSPACE)",
		"delete keys and compact, or restart {member} with a larger --quota-backend-bytes; then run `etcdctl alarm disarm`"},
	{"alarm_corrupt", "no member takes writes: {member} holds other data than the others (alarm CORRUPT)",
		"stop {member}, start it again with an empty directory and the same name, wait until it has replaced the old member, then run `etcdctl alarm disarm`"},
	{"alarm_corrupt:unknown", "no member takes writes: the members hold different data, and it is not known which of them is right (alarm CORRUPT)",
		"compare them with `etcdctl endpoint hashkv --cluster`, keep one or `muster restore` a snapshot, then run `etcdctl alarm disarm`"},
	{"alarm_unknown", "an alarm that this release doesn't know is raised for {member}: {alarm}", "run the release that raised it"},
}
