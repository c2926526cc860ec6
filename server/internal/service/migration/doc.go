// Package migration moves the data of a running etcd to muster with the same revisions,
// and back. docs/from-etcd/migration.md describes the procedure.
//
// Every member runs a [Migrator], but only the leader connects to etcd (the source). The
// leader proposes the data that it reads as Raft commands (steps). All progress is in the
// replicated record (package migrationstate), so a new leader continues where the last one
// stopped.
//
//   - copy.go copies a snapshot: at the start, and again if the source has compacted
//     revisions that are still missing here.
//   - follow.go applies the events of a watch on all keys.
//   - poll.go copies what a watch does not show: leases, users, roles and compactions.
//   - verify.go compares everything, once for each connection to etcd.
//   - compare.go compares the keys that change afterwards.
//   - quotas.go checks that no prefix quota is lost if the source is a muster.
//   - settings.go reports where etcd's quota and retention differ from muster's.
//   - permissions.go checks that stopping etcd's writes doesn't disable its checks of permissions.
//   - clients.go checks that etcd's clients could connect to the members over TLS.
//   - finish.go waits for the last write and opens the cluster for writes.
//   - observe.go looks for writes that etcd takes after the switch.
//   - credentials.go encrypts the credentials for etcd, and gets the key to every member.
//
// [Back] is the other direction. It runs in a client, because etcd must repeat each
// write through its API: see repeat.go and txn.go for keys, and backleases.go and
// keepalive.go for leases.
package migration
