// Package cluster defines the types for the members of a cluster: their roles,
// identities, addresses and status.
//
// All types are plain values. The package does no I/O, starts no goroutine and
// reads no clock.
//
// Identity and address are separate. A [NodeID] is derived from an
// [Incarnation], which belongs to one data directory and is never reused. Names
// and addresses may change at any time.
package cluster
