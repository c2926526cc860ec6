package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// A node without data can be replaced by one that was restored while it ran. The new node is created in a subdirectory,
// because a restore takes long and may be abandoned.
const (
	preparedDir  = "auto-restoring" // may be incomplete
	replacingDir = "auto-restored"  // is complete, and replaces the node
)

// Prepared returns the directory in which to create the node that [Replace] puts in the place of the node at path.
func Prepared(path string) string { return filepath.Join(path, preparedDir) }

// Replace deletes the stopped node at path, and moves the node in [Prepared] to its place. If it is interrupted,
// [FinishReplace] must be called before a node starts.
func Replace(fs fsys.FS, path string) error {
	if err := fsys.SyncDir(fs, Prepared(path)); err != nil {
		return err
	}
	if err := fs.Rename(Prepared(path), filepath.Join(path, replacingDir)); err != nil {
		return err
	}
	return FinishReplace(fs, path)
}

// FinishReplace completes an interrupted [Replace]. It does nothing if there is none.
func FinishReplace(fs fsys.FS, path string) (err error) {
	within := filepath.Join(path, replacingDir)
	if _, err := fs.Stat(within); err != nil {
		return nil //nolint:nilerr // Open explains what is wrong with the data directory
	}
	lock, err := acquireLock(fs, path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	// The two identity files show how far an earlier call has come: the old one is deleted after the other old files,
	// and the new one is moved after the other new files.
	if _, err := fs.Stat(filepath.Join(within, identityFile)); errors.Is(err, os.ErrNotExist) {
		return fs.RemoveAll(within)
	} else if err != nil {
		return err
	}
	if _, err = fs.Stat(filepath.Join(path, identityFile)); err == nil {
		err = removeNode(fs, path)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("clear data directory: %w", err)
	}
	return moveUp(fs, path, within)
}

// removeNode durably deletes the files of the node at path, and its identity file last.
func removeNode(fs fsys.FS, path string) error {
	for _, names := range [][]string{ownFiles, {identityFile}} {
		if err := fsys.SyncDir(fs, path); err != nil {
			return err
		}
		for _, name := range names {
			if err := fs.RemoveAll(filepath.Join(path, name)); err != nil {
				return err
			}
		}
	}
	return fsys.SyncDir(fs, path)
}
