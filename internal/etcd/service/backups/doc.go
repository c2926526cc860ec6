// Package backups is the service that backs a cluster up to a target. docs/backup.md describes it
// for operators.
//
// The settings and the progress are kept in one replicated value, the record, so every member can report
// them and any member can continue the work. A cluster writes to its own folder on the target, its series.
// A marker file in that folder has a random ID, which shows whether two members see the same folder.
//
// The leader chooses the uploading member (assign.go). That member runs an uploader with two loops:
//
//   - One ships the store's journal to the target and then trims it (ship.go).
//   - The other takes and verifies full backups (full.go, verify.go), deletes expired files
//     (expire.go) and scrubs: it looks for missing and damaged files (scrub.go, damage.go).
//
// Nothing depends on there being only one uploader. Files on the target are immutable, and their names
// identify their content, so a replaced uploader can only add a redundant file. Its changes of the record
// are refused.
//
// Writes of clients never wait for the target. If the journal keeps too much compacted history on a member's
// disk, that member drops the journal (pending.go). The backups then have a gap until the next full backup.
package backups
