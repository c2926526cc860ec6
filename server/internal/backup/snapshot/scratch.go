package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// This file provides temporary directories for unencrypted copies of a cluster's data.
//
// A directory is removed even if its process is killed: a shell waits for the end of the process, and removes it. If
// there is no shell, or the shell is killed too, the next use of the same parent directory removes it.

const (
	prefix   = "muster-scratch-"
	lockName = "LOCK" // is locked while the directory is in use
	dataName = "data" // the subdirectory for the caller's files
)

// ErrScratch is wrapped by the error of [UseScratch] if it can't create the directory.
var ErrScratch = errors.New("can't create a temporary directory")

// UseScratch creates a private directory in parent, passes it to the callback, and then removes it. An empty parent means
// [os.TempDir].
func UseScratch(fs fsys.FS, parent string, use func(dir string) error) (err error) {
	removeAbandoned(fs, cmp.Or(parent, os.TempDir()))
	root, err := fsys.MkdirTemp(fs, parent, prefix)
	if err != nil && parent == "" {
		err = fmt.Errorf("%w; set TMPDIR to use another directory", err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrScratch, err)
	}
	if fs == fsys.OS {
		defer removeAtExit(root)()
	}
	defer func() { _ = fs.RemoveAll(root) }() // only the lock file is left, which had to be closed first
	// Lock the directory, so that removeAbandoned in another process leaves it alone. Ignore a failure: removeAbandoned
	// removes only directories that it can lock, so on a file system without locks it removes none.
	if lock, err := fs.Lock(filepath.Join(root, lockName)); err == nil {
		defer lock.Close()
	}
	dir := filepath.Join(root, dataName)
	if err := fsys.Mkdir(fs, dir, 0o700); err != nil {
		return fmt.Errorf("%w: %w", ErrScratch, err)
	}
	defer func() {
		if left := fs.RemoveAll(dir); left != nil {
			err = errors.Join(err, fmt.Errorf("a copy of the data is left in %s: %w", root, left))
		}
	}()
	return use(dir)
}

// removeAbandoned tries to remove this user's scratch directories in parent whose processes have ended.
func removeAbandoned(fs fsys.FS, parent string) {
	names, _ := fs.List(parent)
	for _, name := range names {
		root := filepath.Join(parent, name)
		// Skip a directory without the subdirectory dataName, because it may be new and not locked yet.
		if !strings.HasPrefix(name, prefix) || !isOwnDir(fs, root) || !isOwnDir(fs, filepath.Join(root, dataName)) {
			continue
		}
		if lock, err := fs.Lock(filepath.Join(root, lockName)); err == nil {
			_ = lock.Close()
			_ = fs.RemoveAll(root)
		}
	}
}

func isOwnDir(fs fsys.FS, path string) bool {
	info, err := fsys.Lstat(fs, path)
	return err == nil && info.IsDir() && !fsys.IsForeign(info)
}
