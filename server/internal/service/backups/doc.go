// Package backups is the service that backs a cluster up to a target. docs/operate/backup.md describes it
// for operators.
//
// The settings and the progress are kept in one replicated value, the backup record, so every member can report
// them and any member can continue the work. A cluster writes to its own folder on the target, its series.
// A marker file in that folder has a random ID, which shows whether two members see the same folder
// (sharing.go).
//
// The leader chooses the uploading member (assign.go). That member runs an uploader with four loops, so that a slow
// task in one doesn't delay the others:
//
//   - One ships the store's journal to the target and then trims it (ship.go).
//   - One takes and verifies full backups (full.go, verify.go).
//   - One maintains the files on the target (maintain.go). It scrubs, which is to look for missing and damaged files,
//     merges small files, deletes expired ones, and keeps the state of each file in the catalog.
//   - One probes whether all members can write to the target, and see the same folder (sharing.go).
//
// Nothing depends on there being only one uploader. Files on the target are immutable, and their names
// identify their content, so a replaced uploader can only add a redundant file. Its changes of the backup record
// are refused. So any member can save its data by itself when it stops, or when the cluster can't write (alone.go).
//
// Writes of clients never wait for the target. If the journal keeps too much compacted history on a member's
// disk, that member drops the journal (pending.go). The backups then have a gap until the next full backup.
package backups
