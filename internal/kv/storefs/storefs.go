// Package storefs converts between the file system of a member and the one that Pebble needs.
package storefs

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// For returns the Pebble file system that corresponds to fs. An in-memory fs provides it through a Pebble method. For
// any other fs, the result is the operating system's file system.
func For(fs fsys.FS) vfs.FS {
	if memory, ok := fs.(interface{ Pebble() vfs.FS }); ok {
		return paired{memory.Pebble(), fs}
	}
	return vfs.Default
}

// Files is the inverse of [For]: it returns the in-memory file system behind a Pebble file system. If there is none, it
// returns [fsys.OS] and false.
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
