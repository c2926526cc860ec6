// Package storefs converts between the file system of a member and the one that Pebble needs.
package storefs

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// For returns the file system that Pebble must use for a store on fs. That is the result of fs's method Pebble, which
// file systems in memory have, and otherwise the file system of the operating system.
func For(fs fsys.FS) vfs.FS {
	if memory, ok := fs.(interface{ Pebble() vfs.FS }); ok {
		return paired{memory.Pebble(), fs}
	}
	return vfs.Default
}

// Files is the inverse of [For]: it returns the file system in memory from which store was made. For any other store
// it returns [fsys.OS] and false.
func Files(store vfs.FS) (fs fsys.FS, ok bool) {
	if p, ok := store.(paired); ok {
		return p.files, true
	}
	return fsys.OS, false
}

// paired is a file system for Pebble, with the [fsys.FS] from which it was made.
type paired struct {
	vfs.FS
	files fsys.FS
}
