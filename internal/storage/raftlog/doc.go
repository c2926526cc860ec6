// Package raftlog stores the entries and the hard state of Raft on disk.
//
// The log is a sequence of append-only files, called segments. One goroutine
// appends, and any number of goroutines read.
//
// # Invariants
//
//   - [Log.Append] writes one record with one write, and syncs at most once. After
//     a crash the record is there completely or not at all.
//   - Synced bytes are never written again. Recovery doesn't change existing
//     segments: it starts a new one, which may replace several short ones.
//   - A segment is renamed into place once its first record is synced. So if the first
//     record can't be read, the segment is damaged, and not just incomplete.
//   - Before a new segment is renamed into place, the one before it is synced. The new
//     segment states the length of the one before it.
//   - After a failed write or sync, the Log accepts nothing more ([ErrFailed]).
//     Linux may mark the pages of a failed fsync as clean, so a second fsync proves
//     nothing. The next Open copies all that may not have been synced into a new
//     file.
//
// # Files
//
// A segment is called NNNNNNNN.log, with its number in hexadecimal. It has a file
// header and records, followed by zeros. Integers are little-endian, checksums
// are CRC32C (Castagnoli).
//
//	file header, 16 bytes
//	+----------------------------+--------------+
//	| magic "muster.log\r\n"  12 | version    4 |
//	+----------------------------+--------------+
//
//	record: header of 40 bytes, then the payload, a multiple of 8 bytes
//	+--------------+--------------+--------------+--------------+
//	| header sum 4 | payload sum 4| length     4 | segment    4 |
//	+--------------+--------------+--------------+--------------+
//	| sequence                  8 | offset                    8 |
//	+-----------------------------+-----------------------------+
//	| synced offset             8 | payload, length bytes   ... |
//	+-----------------------------+-----------------------------+
//
// The header sum covers the other 36 bytes of the header. Sequence grows by one
// from record to record, across segments. Segment and offset are the place of the
// record, so that a copy of a record elsewhere, for example in a user's data, is
// not taken for one. Everything before the synced offset was synced when the
// record was written.
//
// The payload consists of items, and of zeros at its end:
//
//	1 entry, 28 bytes + data
//	+--------+--------+-------------+-----------------------------+
//	| 1    1 | type 1 | zero      2 | data size                 4 |
//	+--------+--------+-------------+-----------------------------+
//	| term                        8 | index                     8 |
//	+-------------------------------+-----------------------------+
//	| sum of the 24 bytes + data  4 | data                    ... |
//	+-------------------------------+-----------------------------+
//	2 hard state    | 2 1 | zero 7 | term 8 | vote 8 | commit 8 |
//	3 reset         | 3 1 | zero 7 | index 8 | term 8 |
//	4 compact       | 4 1 | zero 7 | index 8 | term 8 |
//	5 begin         | 5 1 | zero 3 | previous segment 4 | its length 8 |
//	                | mark index 8 | mark term 8 | last index 8 |
//
// The first item of a segment is the begin item. It names the previous segment (0
// if there is none), the entry after which the log begins, and the last index so
// far. A hard state and copied entries may follow.
//
// # Incomplete records and damage
//
// After a crash, the newest segment may end in an incomplete record. It was never
// acknowledged, and [Open] ignores it. But if a later header states that these
// bytes were synced, Open returns a [CorruptError], as it does for any other
// damage.
//
// Some damage can't be told from an incomplete record: that of the last synced
// records, if the process died before the next Append, and the loss of the end of
// the newest file. A clean [Log.Close] therefore writes one more record. And
// whenever Open ignores a record, or finds that one is missing, it keeps a [Doubt]:
// the record may have been acknowledged.
//
// # The summary
//
// The file .summary holds the facts that must survive damage to the end of the newest segment: the term, the vote,
// the Doubt, and the sequence number of a synced record. It is written after each sync of a segment. But a new
// sequence number alone is not synced, so after a power failure that number may be old.
//
// It has two copies of 64 bytes, at the offsets 0 and 4096. The valid copy with the higher count is the newer one. A
// write never goes to the copy that was synced last, so a crash can't destroy both.
//
//	+--------------+--------------+-----------------------------+
//	| sum        4 | version    4 | count                     8 |
//	+--------------+--------------+-----------------------------+
//	| sequence                  8 | term                      8 |
//	+-----------------------------+-----------------------------+
//	| vote                      8 | term of the doubt         8 |
//	+-----------------------------+-----------+-----------------+
//	| index of the doubt        8 | damaged 1 | zero          7 |
//	+-----------------------------+-----------+-----------------+
package raftlog
