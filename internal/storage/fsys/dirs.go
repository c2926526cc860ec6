package fsys

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// SyncDir makes a directory's entries durable.
func SyncDir(fs FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("fsync directory: %w", err)
	}
	if err := cmp.Or(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("fsync directory %s: %w", dir, err)
	}
	return nil
}

// SyncAncestors syncs every ancestor of dir, so that the path to a new directory is
// durable. It skips unreadable directories, which this process can't have created, and
// ignores file systems that can't sync directories.
func SyncAncestors(fs FS, dir string) error {
	for up := filepath.Dir(dir); up != dir; dir, up = up, filepath.Dir(up) {
		err := SyncDir(fs, up)
		if err != nil && !errors.Is(err, os.ErrPermission) && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOTSUP) {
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
