// Package migration moves the data of a running etcd to muster with the same revisions,
// and back. docs/migration.md describes the procedure.
//
// Every member runs a [Migrator], but only the leader connects to etcd (the source). The
// leader proposes the data that it reads as Raft commands (steps). All progress is in the
// replicated record (package record), so a new leader continues where the last one
// stopped.
//
//   - copy.go copies a snapshot: at the start, and again if the source has compacted
//     revisions that are still missing here.
//   - follow.go applies the events of a watch on all keys.
//   - poll.go copies what a watch does not show: leases, users, roles and compactions.
//   - compare.go compares the keys of etcd and muster.
//   - finish.go waits for the last write and opens the cluster for writes.
//
// [Back] is the other direction. It runs in a client, because etcd must repeat each
// write through its API.
package migration
