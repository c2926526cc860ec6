package engine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The store's directory contains the current database in a subdirectory, and the
// file CURRENT with its name. If a Restore was interrupted, there is a second
// database, which Open deletes.
//
//	CURRENT        "db-000002\n"
//	db-000002/     Pebble's files
//
// CURRENT is written durably before the first database is created. Later databases
// are durable before CURRENT is changed to their name.
const (
	currentFile = "CURRENT"
	FirstDB     = "db-000001"
)

// TempPrefix starts the names of directories with temporary copies of the store. Open deletes
// those that were left by a crash.
const TempPrefix = "backup-"

// Path returns the path of a file in the engine's directory.
func (e *Engine) Path(elem ...string) string {
	return e.FS.PathJoin(append([]string{e.Dir}, elem...)...)
}

// findCurrent returns the name of the current database and deletes all others.
func (e *Engine) findCurrent() (name string, err error) {
	disk := e.FS
	list, err := disk.List(e.Dir)
	if err != nil {
		return "", err
	}
	name, err = e.readCurrent()
	if errors.Is(err, fs.ErrNotExist) {
		for _, f := range list {
			if isDBName(f) {
				return "", damageIn(e.Dir, fmt.Errorf("it has a database %s but no file %s", f, currentFile))
			}
		}
		name, err = FirstDB, e.writeCurrent(FirstDB)
	}
	if err != nil {
		return "", err
	}
	if _, err := disk.Stat(e.Path(name)); err != nil && (name != FirstDB || slices.ContainsFunc(list, isDBName)) {
		return "", readError(e.Path(currentFile), fmt.Errorf("it names the database %s, which does not exist: %w", name, err))
	}
	for _, f := range list {
		if f == name || !isDBName(f) && !strings.HasPrefix(f, TempPrefix) && f != currentFile+".tmp" {
			continue
		}
		if err := disk.RemoveAll(e.Path(f)); err != nil {
			return "", fmt.Errorf("delete leftover %s: %w", f, err)
		}
	}
	return name, nil
}

func (e *Engine) readCurrent() (string, error) {
	f, err := e.FS.Open(e.Path(currentFile))
	if err != nil {
		return "", err
	}
	defer closeQuietly(f)
	b, err := io.ReadAll(io.LimitReader(f, 64))
	if err != nil {
		return "", readError(e.Path(currentFile), err)
	}
	name, whole := strings.CutSuffix(string(b), "\n")
	if !whole || !isDBName(name) {
		return "", damageIn(e.Dir, fmt.Errorf("%s is damaged: it contains %q", currentFile, b))
	}
	return name, nil
}

// writeCurrent durably makes name the current database.
func (e *Engine) writeCurrent(name string) error {
	disk, tmp := e.FS, e.Path(currentFile+".tmp")
	var f vfs.File
	err := e.Room.Retry(func() (err error) {
		if f, err = disk.Create(tmp, vfs.WriteCategoryUnspecified); err != nil {
			return err
		}
		if _, err = io.WriteString(f, name+"\n"); err != nil {
			return errors.Join(err, f.Close())
		}
		return nil
	})
	if err == nil { // not retried: after a failed sync, it is unknown what the file contains
		err = errors.Join(f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", tmp, err)
	}
	if err := disk.Rename(tmp, e.Path(currentFile)); err != nil {
		return err
	}
	return SyncDir(disk, e.Dir)
}

// SyncDir makes the entries of a directory durable.
func SyncDir(disk vfs.FS, dir string) error { return syncAndClose(disk.OpenDir(dir)) }

// syncAndClose syncs and closes the file or directory f. If err, the error from opening f, is not nil, it returns err.
func syncAndClose(f vfs.File, err error) error {
	if err != nil {
		return err
	}
	return withoutErrno(errors.Join(f.Sync(), f.Close()))
}

// withoutErrno returns an error that has the text of err but does not wrap it. This keeps
// callers from treating a failed sync as a full disk and retrying.
func withoutErrno(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(err.Error())
}

func isDBName(s string) bool {
	digits, ok := strings.CutPrefix(s, "db-")
	return ok && len(digits) >= 6 && strings.Trim(digits, "0123456789") == ""
}

// nextDBName returns the name for the database that replaces the one called name.
func nextDBName(name string) (string, error) {
	var n uint64
	if _, err := fmt.Sscanf(name, "db-%d", &n); err != nil {
		return "", fmt.Errorf("database name %q: %w", name, err)
	}
	return fmt.Sprintf("db-%06d", n+1), nil
}
