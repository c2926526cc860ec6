// Package datadir manages a node's data directory: its file names, its identity and its
// lock. A node opens the directory before everything else, and closes it last.
//
//	LOCK        locked while a process uses the directory
//	identity    the identity of the node; written before everything below
//	state       the state of the member, see [Dir.SaveState]
//	peers       what the node knows about others, see [Dir.SavePeers]
//	keyring     the secrets of a cluster with a token, see [Dir.SaveKeyring]
//	program     whether the server or another program uses the directory, see [SaveProgram]
//	log/        package raftlog
//	snapshot/   package snapshot
//	machine/    the state machine
//	repairs     damage and its repair, see [DamageTracker]
//	damaged/    the parts that the last repair has replaced
//	fetched/    a snapshot that is about to replace snapshot/
//
// The files state-hashes, lag and differs (see [Dir.SaveHashes]) and the subdirectories of package ballast are
// optional. Files with other names are left alone.
//
// # Invariants
//
//   - A new identity is created by Open only if none of these files exists. If the identity is
//     missing beside them, or damaged, then Open returns an error.
//   - The identity is written first. So after a crash during the first Open, the directory
//     still counts as new.
//   - Each Open durably increments a start counter and records a random ID. That lets
//     peers tell a restarted node from one that runs on an old copy of its disk.
//   - Files are written under another name, synced and renamed, and then the directory is
//     synced. After a crash, a file has either the old or the new content.
//
// The files identity, state and peers have the same JSON format. The checksum (CRC32C) is
// that of the format in decimal, a space, and the body exactly as it is in the file:
//
//	{"format":1,"crc32c":"d5a6e95a","body":{…}}
//
// Format 2 has the same form. It marks a state that a reader of format 1 must not open.
package datadir
