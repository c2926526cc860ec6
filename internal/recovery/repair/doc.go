// Package repair opens the data directory of a starting node, and repairs damage in it.
//
// [Open] makes the repairs that need no other member. [Disk.FromPeers] makes the others. The
// first method in this list that applies is used:
//
//   - A damaged state machine is rebuilt from the member's snapshot and log.
//   - A damaged log is cut to its intact suffix, if the snapshot or the state machine has all entries
//     before that, and no vote or acknowledgement can be lost. See recovery.ReadRemains.
//   - The only member of a cluster rebuilds its identity and state files from the membership. It rebuilds its snapshot
//     from the copy of the manifest, or from its state machine.
//   - A damaged snapshot is replaced by the empty first snapshot, if the log is still complete, or
//     by a snapshot of any other member. A snapshot holds only committed entries, so no quorum is
//     needed. The member keeps its log, its vote and its identity. A witness takes no such snapshot,
//     and uses the next method.
//   - With any other damage to the log, state or identity, the member may have forgotten a vote
//     or an acknowledgement, so its identity must never be used again. The node asks to join its
//     cluster under a new identity. So does an undamaged member if its cluster was re-formed without it
//     and has all of its entries.
//
// # Invariants
//
//   - The log and the identity stay in place until the cluster has committed the addition of the
//     new identity. The old identity takes no part in that commit. So the commit shows that a quorum
//     works without this disk, and that its leader has every committed entry.
//   - A log stays in place if it is ahead of, or conflicts with, the log that muster.Recover re-formed the cluster from.
//   - The state file always names the cluster. So the node never founds or joins another one.
//   - A snapshot stays in place until its replacement is verified and durable.
//   - After a crash at any step, the node continues the repair when it restarts.
package repair
