// Package outage has the services for failures: one records them, and the other lets `muster recover quorum` inspect a
// running member, and re-form the cluster from it.
package outage
