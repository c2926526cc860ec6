// Package kv implements etcd's key-value store as a [statemachine.Machine]. It
// stores its data in Pebble, and has the revisions, ranges, transactions, watches,
// leases, users and roles of etcd 3.7.
//
// The package contains only the state machine: no network, no gRPC services and
// no Raft. Requests, responses and errors are etcd's protobuf types, from
// go.etcd.io/etcd/api/v3/etcdserverpb. They also follow etcd where its behavior is
// unexpected. Response headers have only the revision.
//
// The server uses this package directly. Other programs use a part of it through the public package kv, whose
// documentation shows how to write, read and watch keys.
//
// # Leases, alarms, users and roles
//
// These have no revisions, and are changed by commands too. The store has no clock: the
// program on the leader measures the remaining time of leases ([Store.FollowLeases]), and
// expires them with a command ([EncodeLeaseExpiry]).
//
// A command may name the user who sent it ([EncodeAs]). While authentication is
// enabled, the user's permission is checked when the command is applied. For reads,
// the program checks the permission with [Store.Auth]. The program also identifies the
// user, by password, token or certificate.
//
// # Quotas
//
// A [Quota] limits the keys with a prefix. After a command of [EncodeQuota], and after a restore, the program on the
// leader counts the existing keys with [Store.CountQuota].
//
// # Backups
//
// While the server's backups are on, the store keeps a journal with a small entry for each command that changed
// something; see [Store.Journal]. Keys and values are read from the history, so compacted history stays on disk until
// it is backed up. [Load] builds a store from such a backup.
//
// # Invariants
//
//   - The revision starts at 1. Every command that changes keys increases it by one;
//     this is the main revision of its changes. The sub-revision numbers them from 0.
//     After a restore or a recovery, the revision may jump; see [JumpRevision].
//   - The state depends only on the applied commands. It does not depend on how they
//     were divided into Apply calls, on which replies are needed, on time or on random
//     numbers. Members can compare their state with [Store.Hash].
//   - The changes of an Apply call become durable together with its applied index. A
//     crash loses only complete Apply calls at the end, and Open returns the index
//     from which the log must be applied again.
//   - A command may change any number of keys, and its memory use is bounded.
//   - A read sees one revision. Versions are immutable, so a reader takes no lock, and
//     skips versions that are newer than its revision.
//   - A compaction sets the revision below which reads are refused. Each member then
//     deletes the older history in the background ([Store.Purged]), without affecting running
//     reads. The space comes back by itself ([Store.Used]), so there is no defragmentation.
//   - After a failed write to disk, the store refuses all further requests, and the
//     member stops.
//
// # Layout
//
// Each version of a key is stored with its value under (key, revision), the newest
// version first. A range is then a single sequential scan, the store starts without reading
// any keys, and its memory use is set by the options. etcd stores values under their revision,
// with an index of keys in memory: there a range needs a random read for each key, and the time
// to start and the memory use grow with the number of keys.
//
// This package applies commands. The packages below it do the rest:
//
//   - engine: the Pebble database, its files and their verification, the purge of compacted
//     history, the index that serves requests for few values or none, range requests, and the journal
//   - mvcc: the encoding of versions, quotas and the event log, which lists the changed keys by
//     revision for watches and the purge; caches of counts and of recently written keys
//   - bulk: building a database from a backup or a file, and listing its versions for an export
//   - watch, auth: watches; users and roles
//   - etcdsnap, snapshotv1: snapshot files in etcd's format and in the native one
//   - journal, migrationstate: the types with which backups and migrations use the store
//   - keyrange, storefs: ranges of keys; the file system for Pebble
package kv
