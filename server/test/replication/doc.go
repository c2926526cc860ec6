// Package replication tests whole servers in virtual time whose logs differ or lag: after a disk
// was put back to an older state, and while a member catches up from a snapshot.
package replication
