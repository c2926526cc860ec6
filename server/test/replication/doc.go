// Package replication tests servers whose logs differ or lag, because a disk was rolled back or a member is catching up
// from a snapshot. The tests run whole servers in virtual time.
package replication
