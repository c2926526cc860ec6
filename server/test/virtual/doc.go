// Package virtual tests clusters of whole servers in virtual time. Its subjects are:
//
//   - replication: logs that differ or lag because a disk was rolled back or a member is catching up, and witnesses;
//   - fairness: one client's load doesn't delay another client;
//   - regions: what clients see while a cluster moves, and members in another region;
//   - the simulated hosts of package servertest themselves.
package virtual
