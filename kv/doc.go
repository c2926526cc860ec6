// Package kv is the key-value store of muster's server, as a state machine for muster.Start. It keeps its data on disk,
// and has the revisions, ranges, transactions and watches of etcd 3.7. For leases, users, quotas, scheduled backups and
// etcd's clients, embed package server instead.
//
// Requests and responses are etcd's protobuf types, from go.etcd.io/etcd/api/v3/etcdserverpb. Response headers have
// only the revision. A request that etcd would refuse gets etcd's error, such as ErrGRPCEmptyKey of package
// go.etcd.io/etcd/api/v3/v3rpc/rpctypes.
//
// # Use
//
// Pass a new [Store] to muster.Start, which opens and closes it.
//
// To write, encode a request with [EncodePut], [EncodeDeleteRange], [EncodeTxn] or [EncodeCompaction], and pass the
// command to Node.Propose. The result is a [Reply]. Propose nothing else: a member stops at a command that it can't
// decode. The store keeps every version of every key until you propose a compaction.
//
// To read, call [Store.Range] or [Store.ReadTxn] from any goroutine. They read this member's state, so call
// Node.ReadIndex first for a linearizable read. To watch keys, call [Store.NewWatches].
//
// To back up and restore the store, call Node.Backup and muster.RestoreFrom. The restored cluster raises its revision
// above those of the old one, and marks its history as compacted. If your state machine wraps the store, propose the
// command of [EncodeBump] yourself after a restore or a recovery.
//
// To exchange the store with etcd or muster's server, call [Store.Export], or call
// [Import] and [PrepareFounding] from the callback muster.RestoreOptions.Import.
package kv
