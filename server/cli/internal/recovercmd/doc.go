// Package recovercmd implements `muster recover` and `muster abandon-genesis`.
//
// Before a cluster that lost its quorum is rebuilt from one member, the package checks the survivors: which has the
// most data, whether it can start, whether others still run, and whether the backups are newer.
package recovercmd
