package diagnose

// migrationRows holds the reasons about a migration from etcd.
var migrationRows = []row{
	{"migrating", "no member takes writes: the cluster follows etcd at {endpoints}",
		"check with `muster migrate status`, run `muster migrate finish --stop-writes`, and point the clients at " +
			"this cluster"},
	{"migrating:copying", "no member serves reads or writes: the cluster is copying the data of etcd at {endpoints}",
		"wait; `muster migrate status` shows the progress"},
	{"migration_aborted", "no member takes writes: the migration from etcd was aborted, and this copy is no longer updated",
		"continue with `muster migrate --from {endpoints}`; or stop all members, and then start them with empty " +
			"data directories"},
	{"migration_differs", "no member takes writes: the migration was given up because {difference}",
		"keep the clients on etcd; stop all members, start them with empty data directories, and run `muster " +
			"migrate --from {endpoints}`"},
	{"migrated_away", "no member takes writes: a migration to another cluster has stopped them (alarm CORRUPT)",
		"point the clients at the other cluster; to use this one instead, stop the other, whose later writes are " +
			"lost, and run `etcdctl alarm disarm`"},
}
