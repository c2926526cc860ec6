package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Part is a file or a subdirectory of a data directory.
type Part string

// These are the files and subdirectories that hold a member's data.
const (
	PartIdentity Part = identityFile
	PartState    Part = stateFile
	PartPeers    Part = peersFile
	PartLog      Part = logDir
	PartSnapshot Part = snapshotDir
	PartMachine  Part = machineDir
)

// OpenWithoutIdentity locks a data directory for which [Open] has returned [ErrDamaged]. The
// Identity of the result is zero. It fails unless an intact state file or repairs file shows that
// the directory belongs to muster.
func OpenWithoutIdentity(path string, opt Options) (*Dir, error) {
	fs := cmp.Or(opt.FS, fsys.OS)
	path, err := resolve(fs, path)
	if err != nil {
		return nil, err
	}
	d := &Dir{fs: fs, path: path, room: opt.Room}
	if err := d.Verify(PartState); err != nil && d.Verify(repairsFile) != nil {
		return nil, err
	}
	if d.lock, err = acquireLock(fs, path); err != nil {
		return nil, err
	}
	return d, nil
}

// OpenDamaged opens a stopped node's directory regardless of damage. Unlike [Open], it creates no files except the lock
// file. The result's Identity is zero if it is unreadable. A nil fs means [fsys.OS].
func OpenDamaged(path string, fs fsys.FS) (*Dir, error) {
	fs = cmp.Or(fs, fsys.OS)
	path, err := resolve(fs, path)
	if err != nil {
		return nil, err
	}
	d := &Dir{fs: fs, path: path}
	switch ours, err := hasIdentity(fs, path); {
	case err != nil && !errors.Is(err, ErrDamaged):
		return nil, err
	case err == nil && !ours:
		return nil, fmt.Errorf("%s is %w: it has no files of a node", path, ErrForeign)
	}
	d.lock, err = acquireLock(fs, path)
	if errors.Is(err, syscall.EROFS) { // the system remounts a failing disk read-only; no node can run on it
		d.lock, err = io.NopCloser(nil), nil
	}
	if err != nil {
		return nil, err
	}
	r, err := load(fs, path, Options{})
	if err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, os.ErrNotExist) {
		return nil, errors.Join(err, d.Close())
	}
	d.id = r.Identity
	return d, nil
}

// Verify checks the identity, state or peers file, and returns [ErrDamaged] if it is corrupt or if a required file is
// missing. The peers file is optional, because it is not written until a peer connects.
func (d *Dir) Verify(p Part) error {
	file := filepath.Join(d.path, string(p))
	b, err := readAll(d.fs, file)
	switch {
	case errors.Is(err, os.ErrNotExist) && p == PartPeers:
		return nil
	case errors.Is(err, os.ErrNotExist):
		return damaged(file, "the file is missing")
	case err != nil:
		return err
	}
	return decode(file, b, &struct{}{})
}

// SaveIdentity durably replaces the identity file. The result of [Dir.Identity] does not change.
func (d *Dir) SaveIdentity(id Identity) error {
	return d.saveDocument(identityFile, d.room, newIdentityRecord(id))
}

// AsidePath returns the directory into which SetAside moves damaged files and subdirectories.
func (d *Dir) AsidePath() string { return filepath.Join(d.path, asideDir) }

// StagingPath returns the directory in which a replacement for all snapshots is prepared.
func (d *Dir) StagingPath() string { return filepath.Join(d.path, stagingDir) }

// SetAside durably moves the file or subdirectory p into the folder "damaged". It does nothing if p is missing. If an
// interrupted repair has already moved the original there, the present p is only that repair's leftover, and is deleted
// instead.
func (d *Dir) SetAside(p Part) error {
	from, to := filepath.Join(d.path, string(p)), filepath.Join(d.AsidePath(), string(p))
	trash := filepath.Join(d.AsidePath(), "trash") // a rename removes a whole directory atomically
	if _, err := d.fs.Stat(from); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if _, err := d.fs.Stat(to); !errors.Is(err, os.ErrNotExist) {
		to = trash
	}
	// The target directory must be durable before the rename. Otherwise a crash could lose it, and with it what may
	// be the last copy of some data.
	for _, step := range []func() error{
		func() error { return d.fs.MkdirAll(d.AsidePath(), 0o700) },
		func() error { return d.fs.RemoveAll(trash) },
		func() error { return fsys.SyncDir(d.fs, d.path) },
		func() error { return d.fs.Rename(from, to) },
		func() error { return fsys.SyncDir(d.fs, d.AsidePath()) },
		func() error { return fsys.SyncDir(d.fs, d.path) },
		func() error { return d.fs.RemoveAll(trash) },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("%w: set %s aside: %w", ErrFailed, p, err)
		}
	}
	return nil
}

// SetFileAside durably moves the file at path to name, which is relative to AsidePath. It does nothing if the file is
// missing.
func (d *Dir) SetFileAside(path, name string) error {
	if _, err := d.fs.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	to := filepath.Join(d.AsidePath(), name)
	for _, step := range []func() error{
		func() error { return d.fs.MkdirAll(filepath.Dir(to), 0o700) },
		func() error { return fsys.SyncDir(d.fs, d.path) },
		func() error { return fsys.SyncDir(d.fs, d.AsidePath()) },
		func() error { return d.fs.Rename(path, to) },
		func() error { return fsys.SyncDir(d.fs, filepath.Dir(to)) },
		func() error { return fsys.SyncDir(d.fs, filepath.Dir(path)) },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("%w: set %s aside: %w", ErrFailed, path, err)
		}
	}
	return nil
}
