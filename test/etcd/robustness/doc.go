// Package robustness records client histories while muster members are killed, and checks
// the histories with the model and validators of etcd's robustness tests. The validators
// cover linearizable operations, serializable reads, and etcd's watch guarantees (ordered,
// unique, atomic, reliable, resumable, bookmarkable, with correct previous values).
//
// etcd's tests read the members' write-ahead logs to learn which writes were committed.
// This package instead replays all changes through a watch at the end of the test.
package robustness
