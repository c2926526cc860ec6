package fsys

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// SyncDir makes a directory's entries durable. It does nothing if the file system can't sync directories, so that a
// snapshot file or a backup can be saved there. A member refuses such a data directory; see [MustSyncDir].
func SyncDir(fs FS, dir string) error {
	if err := MustSyncDir(fs, dir); !errors.Is(err, ErrNoDirSync) {
		return err
	}
	return nil
}

// ErrNoDirSync is returned by [MustSyncDir].
var ErrNoDirSync = errors.New("the file system can't sync directories, so a power loss could undo acknowledged writes")

// MustSyncDir is like [SyncDir], but returns [ErrNoDirSync] if the file system can't sync directories.
func MustSyncDir(fs FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("fsync directory: %w", err)
	}
	switch err := cmp.Or(f.Sync(), f.Close()); {
	case errors.Is(err, syscall.EINVAL), errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("%s: %w (%w)", dir, ErrNoDirSync, err)
	case err != nil:
		return fmt.Errorf("fsync directory %s: %w", dir, err)
	}
	return nil
}

// SyncAncestors syncs every ancestor of dir, so that the path to a new directory is
// durable. It skips unreadable directories, which this process can't have created.
func SyncAncestors(fs FS, dir string) error {
	for up := filepath.Dir(dir); up != dir; dir, up = up, filepath.Dir(up) {
		if err := SyncDir(fs, up); err != nil && !errors.Is(err, os.ErrPermission) {
			return err
		}
	}
	return nil
}

// TreeBytes returns the disk space that the files below dir take. Files that can't be read don't count.
func TreeBytes(fs FS, dir string) (size int64) {
	names, _ := fs.List(dir)
	for _, name := range names {
		path := filepath.Join(dir, name)
		if info, err := fs.Stat(path); err == nil && info.IsDir() {
			size += TreeBytes(fs, path)
		} else if err == nil {
			size += allocated(info)
		}
	}
	return size
}
