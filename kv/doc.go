// Package kv implements etcd's key-value store as a [statemachine.Machine]. It
// stores its data in Pebble, and has the revisions, ranges and transactions of
// etcd 3.7.
//
// The package contains only the state machine: no network, no gRPC services and
// no Raft. Requests, responses and errors are etcd's protobuf types. They also
// follow etcd where its behavior is unexpected; see rangeKeys and checkWrites. The
// server adds the cluster ID, the member ID and the term to response headers.
//
// # Use
//
// To write, validate a request with [Check], encode it as a command with
// [EncodePut], [EncodeDeleteRange], [EncodeTxn] or [EncodeCompaction], and propose
// it through Raft. Apply returns the result as a [Reply].
//
// To read, call [Store.Range] or [Store.ReadTxn] from any goroutine. They read the
// applied state of this member: for a linearizable read, the caller must first wait
// until the member has applied the read index.
//
// # Leases, alarms, users and roles
//
// These are stored as records without revisions, of which only the newest value is
// kept (type unversioned). They are changed by commands, and written in the same
// batch as the keys. Most of them are also kept in memory.
//
// The leader measures the remaining time of leases, and expires them with a command
// ([EncodeLeaseExpiry]). A put with a lease that does not exist is refused. Releases
// without leases executed such puts, so they must not apply the same log.
//
// A command may name the user who sent it ([EncodeAs]). While authentication is
// enabled, the user's permission is checked when the command is applied. For reads,
// the server checks the permission with [Store.Auth]. The server also identifies the
// user, by password, token or certificate.
//
// # Invariants
//
//   - The revision starts at 1. Every command that changes keys increases it by one;
//     this is the main revision of its changes. The sub-revision numbers them from 0.
//   - The state depends only on the applied commands. It does not depend on how they
//     were divided into Apply calls, on which replies are needed, on time or on random
//     numbers. Members can compare their state with [Store.Hash].
//   - The changes of an Apply call and its applied index are written in the same
//     Pebble batch. Pebble's WAL is disabled, because the Raft log serves as one. A
//     crash loses only complete Apply calls at the end, and Open returns the index
//     from which the log must be applied again.
//   - If a command changes more than a few MiB, it is written in several batches. Their
//     versions are invisible until the last one is written; see batch.go. After
//     a crash, Open removes the batches of an unfinished call. So the size of a command
//     is not limited, but its memory use is.
//   - A read sees one revision. Versions are immutable, so a reader takes no lock, and
//     skips versions that are newer than its revision.
//   - After a failed write to disk, the store refuses all further requests, and the
//     member stops.
//
// # Layout
//
// Each version of a key is stored with its value under (key, revision), the newest
// version first; see [github.com/musterhq/muster/kv/internal/mvcc]. A range is then a
// single sequential scan, the store starts without reading any keys, and its memory use
// is set by the options. etcd stores values under their revision, with an index of keys
// in memory: there a range needs a random read for each key, and the time to start and
// the memory use grow with the number of keys.
//
// Two more structures make a request cost what it returns. The index (type index) has the
// versions without their values, and serves requests that need few values or none. The
// summary (mvcc.Summary) is a cache of how many keys there are in ranges that were read
// before, and of the ranges whose keys are deleted. With it, the count in a response and
// the first key of a queue need no scan.
//
// The event log lists the changed keys by revision, without values. Watches that start in
// the past need it, and so does the purge, which then only visits changed keys. It costs
// one Pebble entry for each Apply call, and a few bytes for each change.
//
// A put needs the create revision and version number of the previous version. These come
// from earlier commands of the same call (type pending), from a cache of keys written
// since the last flush (type recent), or from the tables on disk, where bloom filters
// recognize most new keys.
//
// # Compaction
//
// A compaction command sets the revision below which reads are refused. Each member then
// deletes the older history by itself in the background (type purger). A purge must not
// affect running reads: each reader registers before it looks up the compacted revision,
// and the purger waits for all readers that registered before the compaction (type epoch).
// Pebble frees the space when it merges its tables, so there is no defragmentation.
//
// # Where to look
//
//   - store.go: open, read, write and close a store
//   - command.go, applier.go: how commands are encoded and applied
//   - put.go, txn.go, range.go, rangesort.go, stream.go, deleterange.go, lease.go, alarm.go, auth.go: the requests
//   - batch.go, state.go: what one Apply call writes to Pebble
//   - view.go, index.go, pagecounts.go: how keys are found and counted
//   - snapshot.go: copies of the whole store for other members
//   - export.go, import.go, restore.go: snapshot files in etcd's format; backup.go: in muster's first format
//   - migration.go: how the store follows a running etcd
//   - hash.go: visits everything that is stored, for checksums
//   - kv/internal/mvcc, watch and auth: storage of versions, watches, users and roles
package kv
