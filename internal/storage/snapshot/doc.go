// Package snapshot stores snapshots of the state machine, sends them to other
// members and receives them.
//
// A [Snapshot] is a directory of files that never change. Its manifest states the
// log index, the members at that index, and the size and CRC32C of each file. A
// [Store] holds the snapshots of one member:
//
//	<store>/image-<index>-<term>/MANIFEST     a complete snapshot
//	                             MANIFEST.copy
//	                             data/…       the files that the state machine wrote
//	<store>/draft-<n>/…                       a snapshot that this process is creating
//	<store>/receipt/OFFER PROGRESS data/…     a partly received snapshot; kept after a restart
//	<store>/trash-…                           a snapshot that is being deleted
//
// # Invariants
//
//   - A snapshot becomes visible by one rename, after all its files and directory
//     entries have been synced. After a crash at any point, the earlier snapshots
//     are there, and the new one is complete or not there.
//   - Received data is used only after its checksum was verified: that of each frame,
//     that of each complete file, and after a restart that of each incomplete file.
//   - A new or received snapshot becomes visible only after it has passed the state
//     machine's [Check].
//   - The newest snapshot is never deleted, nor one that is in use.
//   - Paths, counts and sizes from another member are checked before anything is
//     created or allocated for them.
//
// # Transfer
//
// [Send] and [Store.Receive] exchange frames of package wire on a connection of
// their own: frames of KindSnapshot hold JSON, those of KindChunk bytes.
//
//	sender                     receiver
//	offer (manifest)     →
//	chunk (raft message) →
//	                     ←     have (file, offset) | refused
//	chunk … chunk        →                           the files in the order of the manifest, from there on
//	                     ←     done | refused        the snapshot is verified and durable
//
// While the receiver works, it sends "wait". A sender that gives up sends
// "failed". If the connection breaks, the next transfer of the same snapshot
// continues at the same place. That of another snapshot starts anew.
//
// With [Store.Fetch] and [Serve], the receiver opens the connection and sends "want" first.
//
// # Backup
//
// [Snapshot.Save] writes a snapshot to one stream, and [ReadSaved] reads it.
package snapshot
