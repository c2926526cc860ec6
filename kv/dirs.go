package kv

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
	firstDB     = "db-000001"
)

func (s *Store) path(elem ...string) string {
	return s.opt.FS.PathJoin(append([]string{s.dir}, elem...)...)
}

// findCurrent returns the name of the current database and deletes all others.
func (s *Store) findCurrent() (name string, err error) {
	disk := s.opt.FS
	list, err := disk.List(s.dir)
	if err != nil {
		return "", err
	}
	name, err = s.readCurrent()
	if errors.Is(err, fs.ErrNotExist) {
		for _, f := range list {
			if isDBName(f) {
				return "", damageIn(s.dir, fmt.Errorf("it has a database %s but no file %s", f, currentFile))
			}
		}
		name, err = firstDB, s.writeCurrent(firstDB)
	}
	if err != nil {
		return "", err
	}
	if _, err := disk.Stat(s.path(name)); err != nil && (name != firstDB || slices.ContainsFunc(list, isDBName)) {
		return "", readError(s.path(currentFile), fmt.Errorf("it names the database %s, which does not exist: %w", name, err))
	}
	for _, f := range list {
		if f == name || !isDBName(f) && !strings.HasPrefix(f, backupPrefix) && f != currentFile+".tmp" {
			continue
		}
		if err := disk.RemoveAll(s.path(f)); err != nil {
			return "", fmt.Errorf("delete leftover %s: %w", f, err)
		}
	}
	return name, nil
}

func (s *Store) readCurrent() (string, error) {
	f, err := s.opt.FS.Open(s.path(currentFile))
	if err != nil {
		return "", err
	}
	defer closeQuietly(f)
	b, err := io.ReadAll(io.LimitReader(f, 64))
	if err != nil {
		return "", readError(s.path(currentFile), err)
	}
	name, whole := strings.CutSuffix(string(b), "\n")
	if !whole || !isDBName(name) {
		return "", damageIn(s.dir, fmt.Errorf("%s is damaged: it contains %q", currentFile, b))
	}
	return name, nil
}

// writeCurrent durably makes name the current database.
func (s *Store) writeCurrent(name string) error {
	disk, tmp := s.opt.FS, s.path(currentFile+".tmp")
	var f vfs.File
	err := s.room.Retry(func() (err error) {
		if f, err = disk.Create(tmp, vfs.WriteCategoryUnspecified); err != nil {
			return err
		}
		if _, err = io.WriteString(f, name+"\n"); err != nil {
			return errors.Join(err, f.Close())
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("write %s: %w", tmp, err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", tmp, err)
	}
	if err := disk.Rename(tmp, s.path(currentFile)); err != nil {
		return err
	}
	return syncDir(disk, s.dir)
}

func syncDir(disk vfs.FS, dir string) error {
	d, err := disk.OpenDir(dir)
	if err != nil {
		return err
	}
	return syncAndClose(d)
}

// syncAndClose makes a file or directory durable and closes it.
func syncAndClose(f vfs.File) error {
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
