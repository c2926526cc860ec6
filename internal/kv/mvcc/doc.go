// Package mvcc defines how package kv encodes keys, versions and the event log in
// Pebble, and reads and writes them. Only kv and the packages below it import it.
//
// # Keyspaces
//
// The first byte of every Pebble key is its keyspace:
//
//	'a' + lease(8) + user key                  the user key is attached to the lease
//	'e' + main(8) + sub(4)                     event log record, see [AppendEvent]
//	'i' + escaped user key + 00 [+ revision]   index entry: a version without its value
//	'j' + seq(8)                               entries of the journal, see engine.JournalWriter
//	'k' + escaped user key + 00 [+ revision]   one version of a user key
//	'l' + lease(8)                             a lease
//	'm' + name                                 state of the store and of the journal, and alarms
//	'n' + name                                 state of the index; not replicated
//	'q' + prefix                               a quota and its usage, see [QuotaRecord]
//	'u' + kind(1) + name                       users, roles and authentication settings
//
// # Versions
//
// Every version of a user key has its own Pebble key, so a write need not read
// earlier versions. The newest version comes first:
//
//	+-----+------------------------------------+----+---------------+--------------+
//	| 'k' | user key, 00→01 01, 01→01 02       | 00 | ^main (8, BE) | ^sub (4, BE) |
//	+-----+------------------------------------+----+---------------+--------------+
//	|<---------------- prefix (Split) -------------->|<--------- suffix --------->|
//
// Escaped user keys contain no zero byte and sort like the original ones. So the
// first zero byte ends the prefix, and plain bytes.Compare orders the whole store.
// Bloom filters are built on the prefixes. Both parts of the revision are
// complemented, so that newer versions sort first: seeking to (key, rev) finds the
// newest version at or before rev.
//
// The value of a version that is not a tombstone:
//
//	+------------------------+-----------------+---------------+----------+
//	| main - create, uvarint | version, uvarint| lease, uvarint| value    |
//	+------------------------+-----------------+---------------+----------+
//
// It has at least three bytes. The value of a tombstone is empty.
//
// # The index
//
// Pebble reads whole blocks, so a scan of the versions pays for their values. A store with
// large values therefore has a second copy of each version in the keyspace 'i', with the
// length of the value, as a uvarint, in place of the value.
//
// # Changes for backups
//
// A [ChangeCache] keeps the latest changes in memory on the member that uploads the backups.
//
// # Counts and deleted keys
//
// A [Summary] in memory remembers how many keys there are in ranges that were scanned before,
// and which ranges have only deleted keys. A [Cursor] uses and extends it.
// [HotRanges] keeps the newest versions of a few small ranges whose keys have many versions.
package mvcc
