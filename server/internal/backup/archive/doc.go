// Package archive writes, lists, checks and restores the backups on a target.
//
// The backups of one cluster form a [Series]: full backups, and files with the changes between them.
// Files are immutable and end with a checksum. Their names say which states they connect, so restores
// (plan.go) and retention (keep.go) are planned from a listing alone. docs/internals/backup-format.md specifies
// the layout and the format.
package archive
