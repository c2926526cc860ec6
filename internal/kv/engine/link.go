package engine

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// linkFS makes [vfs.LinkOrCopy] copy a file after a permission error too. Linux returns EPERM if a file system has no
// hard links, and Pebble would give up.
type linkFS struct{ vfs.FS }

// Link implements vfs.FS.
func (l linkFS) Link(from, to string) error {
	err := l.FS.Link(from, to)
	if errors.Is(err, fs.ErrPermission) {
		return withoutErrno(err)
	}
	return err
}

// lacksLinks reports whether the file system of the engine's directory refuses hard links. It returns false for other
// errors, such as a full disk. If the test link is left behind, the next Open deletes it.
func (e *Engine) lacksLinks() bool {
	link := e.Path(TempPrefix + "link")
	err := e.FS.Link(e.Path(currentFile), link)
	if err == nil {
		_ = e.FS.Remove(link)
	}
	return fsys.IsUnsupported(err)
}

// CopiesFiles reports whether a checkpoint copies all tables, because the file system has no hard links.
func (e *Engine) CopiesFiles() bool { return e.copies.Load() }
