// Package storefs converts between the file system of a member and the one that Pebble needs.
package storefs

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// For returns the file system for a store whose files are on fs. A file system in memory provides it
// with a method Pebble. All others keep their files on the operating system's.
func For(fs fsys.FS) vfs.FS {
	if memory, ok := fs.(interface{ Pebble() vfs.FS }); ok {
		return paired{memory.Pebble(), fs}
	}
	return vfs.Default
}

// Files returns the argument of [For] that has led to store. If there is none, it returns [fsys.OS] and false.
func Files(store vfs.FS) (fs fsys.FS, ok bool) {
	if p, ok := store.(paired); ok {
		return p.files, true
	}
	return fsys.OS, false
}

// paired is a file system for Pebble that knows its origin.
type paired struct {
	vfs.FS
	files fsys.FS
}
