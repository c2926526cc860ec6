// Package migration moves the data of a running etcd to muster with the same revisions,
// and back. docs/migration.md describes the procedure.
//
// Every member runs a [Migrator], but only the leader's connects to etcd, which is called
// the source. It turns what it reads into steps and proposes them. All progress is in the
// replicated record (package record), so a new leader continues where the last one stopped.
//
//   - copy.go copies a snapshot: at the start, and again if the source has compacted
//     revisions that are still missing here.
//   - follow.go applies the events of a watch on all keys.
//   - poll.go copies what a watch does not show: leases, users, roles and compactions.
//   - compare.go compares the keys of both sides.
//   - finish.go waits for the last write and opens the cluster for writes.
//
// [Back] is the other direction. It runs in a client, because etcd must repeat each
// write through its API.
package migration
