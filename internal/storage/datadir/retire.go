package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Retire durably moves a node's files from the data directory at path into a new subdirectory with the given name. It
// reports whether there was a node to move, and returns [ErrInUse] if the node is running. An interrupted call can be
// retried; until then, no node can start in the directory. If forRestore is set, the directory then stays marked as
// incomplete; see [MarkIncomplete].
func Retire(fs fsys.FS, path, name string, forRestore bool) (moved bool, err error) {
	if !isStaging(fs, filepath.Join(path, retiringDir)) {
		if _, hasNode, err := LastStart(fs, path); !hasNode {
			return false, err
		}
	}
	if path, err = resolve(fs, path); err != nil {
		return false, err
	}
	lock, err := acquireLock(fs, path)
	if err != nil {
		return false, err
	}
	if err = retire(fs, path, name, forRestore); err != nil {
		err = fmt.Errorf("move the node's files to %s: %w", filepath.Join(path, name), err)
	}
	return err == nil, errors.Join(err, lock.Close())
}

// MoveData durably moves the node's identity and data to the directory at path, which can then be read like the data
// directory of a stopped node. The state file and the record of the program are copied.
// MoveData can be repeated after an interruption.
func (d *Dir) MoveData(path string) error {
	exists := func(dir, name string) bool {
		_, err := d.fs.Stat(filepath.Join(dir, name))
		return !errors.Is(err, os.ErrNotExist)
	}
	if exists(d.path, identityFile) && exists(path, identityFile) {
		return fmt.Errorf("%w: %s has the files of another node; move it away", os.ErrExist, path)
	}
	state, err := readAll(d.fs, filepath.Join(d.path, stateFile))
	if err = errors.Join(err, d.fs.MkdirAll(path, 0o700), fsys.SyncDir(d.fs, d.path)); err == nil {
		err = errors.Join(replace(d.fs, nil, path, stateFile, state), SaveProgram(d.fs, path, filekind.ProgramOf(d.fs, d.path)))
	}
	// Move the identity file first, so that the node can never start with its old ID but without its log.
	for _, name := range []string{identityFile, machineDir, logDir, snapshotDir} {
		if err == nil && exists(d.path, name) && !exists(path, name) {
			err = errors.Join(d.fs.Rename(filepath.Join(d.path, name), filepath.Join(path, name)),
				fsys.SyncDir(d.fs, path), fsys.SyncDir(d.fs, d.path))
		}
	}
	return errors.Join(err, d.fs.MkdirAll(d.SnapshotPath(), 0o700)) // LastStart recognises the node by it
}

// LastStart reports whether path is a node's data directory, and when that node was last started or created. It reads
// no file and takes no lock, so it also works if the node is running or its files are damaged.
func LastStart(fs fsys.FS, path string) (t time.Time, hasNode bool, err error) {
	identity, err := fs.Stat(filepath.Join(path, identityFile))
	if err == nil {
		return identity.ModTime(), true, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return t, false, err
	}
	// The identity file is missing, but this may be a damaged data directory that can be repaired. Recognize it by the
	// state file and the snapshot directory together, because an unrelated directory could contain either name.
	state, stateErr := fs.Stat(filepath.Join(path, stateFile))
	_, snapshotErr := fs.Stat(filepath.Join(path, snapshotDir))
	if stateErr != nil || snapshotErr != nil || mayHaveMoved(fs, path) {
		return t, false, nil
	}
	return state.ModTime(), true, nil
}

// retire moves the node's files into the named subdirectory of path. It collects them in a staging directory first,
// whose presence keeps a node from starting on a partly moved data directory.
func retire(fs fsys.FS, path, name string, forRestore bool) error {
	names, err := fs.List(path)
	if err != nil {
		return err
	}
	staging := filepath.Join(path, retiringDir)
	if slices.Contains(names, name) || slices.Contains(names, retiringDir) && !isStaging(fs, staging) {
		return fmt.Errorf("%w: %q or %q", os.ErrExist, name, retiringDir)
	}
	if err := errors.Join(fs.MkdirAll(staging, 0o700), fsys.SyncDir(fs, path)); err != nil {
		return err
	}
	if forRestore {
		if err := createAssemblyDir(fs, path); err != nil {
			// Leave the node usable. The staging directory stays if an earlier call has moved files to it.
			_, _ = fs.Remove(filepath.Join(path, assemblyDir)), fs.Remove(staging)
			return err
		}
	}
	for _, file := range names {
		if file != identityFile && !slices.Contains(ownFiles, file) {
			continue
		}
		if err := fs.Rename(filepath.Join(path, file), filepath.Join(staging, file)); err != nil {
			return err
		}
	}
	// Make the moves durable first. The rename below lets a new node start here, so a crash must not bring old files
	// back.
	if err := errors.Join(fsys.SyncDir(fs, staging), fsys.SyncDir(fs, path)); err != nil {
		return err
	}
	if err := fs.Rename(staging, filepath.Join(path, name)); err != nil {
		return err
	}
	return fsys.SyncDir(fs, path)
}
