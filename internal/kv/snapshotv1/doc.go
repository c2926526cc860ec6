// Package snapshotv1 reads and writes native snapshot files. Such a file contains a
// directory with a snapshot of the state machine.
//
// Package snapshot verifies the SHA-256 at the end of the file.
//
// # Format
//
//	+---------------+----------------+------------------+-------------------+
//	| "MUSTBAK1" 8  | length (4, LE) | crc32c (4, LE)   | header, JSON      |
//	+---------------+----------------+------------------+-------------------+
//	| bytes of the first file        | crc32c (4, LE)   | for each file of  |
//	| ...                            | ...              | the header        |
//	+--------------------------------+------------------+-------------------+
//	| zeros up to a multiple of 512                                         |
//	+-----------------------------------------------------------------------+
//	| SHA-256 of all that is before it, 32                                  |
//	+-----------------------------------------------------------------------+
//
// The padding and the final SHA-256 are as in etcd's snapshots, because etcd's client rejects a snapshot without them.
// The checksums of the individual files show where any damage is.
package snapshotv1
