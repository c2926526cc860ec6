package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

// Diagnostic messages about a migration from etcd.
var (
	Migrating = reason[func(endpoints string) Reason](reasoncode.Migrating,
		"no member takes writes: the cluster follows etcd at {endpoints}",
		"check with `muster migrate status`, run `muster migrate finish`, and point the clients at this cluster")
	MigratingCopying = reason[func(endpoints string) Reason](reasoncode.Migrating,
		"no member serves reads or writes: the cluster is copying the data of etcd at {endpoints}",
		"wait; `muster migrate status` shows the progress")
	MigrationAborted = reason[func(endpoints string) Reason]("migration_aborted",
		"no member takes writes: the migration from etcd was aborted, and this copy is no longer updated",
		"continue with `muster migrate --from {endpoints}`; or stop all members, and then start them with empty data directories")
	MigrationDiffers = reason[func(difference, endpoints string) Reason]("migration_differs",
		"no member takes writes: the migration was given up because {difference}",
		"keep the clients on etcd; stop all members, start them with empty data directories, and run `muster migrate --from {endpoints}`")
	MigrationKeyMissing = reason[func(endpoints string) Reason]("migration_key_missing",
		"the migration can't connect to etcd: no member that responds has the key that decrypts the credentials for etcd",
		"start the members that are down; or repeat `muster migrate --from {endpoints}` with the flags for etcd's user and certificates")
	MigratedAway = reason[func() Reason]("migrated_away",
		"no member takes writes: a migration to another cluster has stopped them (alarm CORRUPT)",
		"point the clients at the other cluster; to use this one instead, stop the other, whose later writes are "+
			"lost, and run `muster alarm disarm`")
)
