// Package backups is the service that backs a cluster up to a target. docs/backup.md describes it
// for operators.
//
// The settings and the progress are a record in the replicated store, so every member can report them
// and any member can continue the work. The leader chooses the uploading member (assign.go). That
// member runs an uploader with two loops:
//
//   - One ships the store's journal to the target and then trims it (ship.go).
//   - The other takes and verifies full backups (full.go, verify.go), deletes expired files
//     (expire.go) and looks for damage (scrub.go, damage.go).
//
// Nothing depends on there being only one uploader. Files on the target are immutable, and their names
// identify their content, so a replaced uploader can only add a redundant file. Its changes of the record
// are refused.
//
// Writes of clients never wait for the target. Every member drops the journal if it holds back too much
// compacted history (pending.go). That leaves a gap, which the next full backup ends.
package backups
