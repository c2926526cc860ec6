// Package recovery works on the data directory of a stopped member:
//
//   - [Inspect] reports what the directory holds.
//   - [ForceNew] re-forms a cluster around the member after the majority was lost. [Rejoin] prepares a member that
//     was left behind.
//   - [Restore] and [RestoreFrom] create a directory for a new cluster from a backup.
//   - [ReadRemains] reads what is intact in a damaged directory. Package repair uses that when the member starts.
//
// The functions lock the directory, so they fail while the node runs. They don't open the
// state machine. The operator decides which member to use, and whether the others are lost.
//
// # Re-forming a cluster
//
// The new cluster keeps all entries in the member's log, including those that may not have
// been committed: a client may have been told that they were. After them, ForceNew writes an
// entry that makes this member the only voter, and starts a new generation of the cluster.
//
// Members of the old generation are refused by those of the new one, and stop. Until they
// meet one, they may still form a majority of the old cluster. No software can detect that,
// so the operator must make sure that they are stopped.
//
// # Crashes
//
// ForceNew first stores its decision in the state document, and then writes the entry. If
// it is interrupted in between, the next start of the member, or the next call of a function
// of this package, writes the entry.
package recovery
