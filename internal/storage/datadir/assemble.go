package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Assemble creates the data directory of a new node. fill writes the content; it must
// not use the Dir afterwards. If Assemble fails or is interrupted, no node starts on the
// directory, and Assemble can be repeated. On return the directory is durable.
//
// path must have no files of a node, except those of an unfinished Assemble. Otherwise the error
// is [ErrOccupied]. Other errors are [ErrInUse] and those of fill.
func Assemble(path string, opt Options, fill func(*Dir) error) error {
	opt.FS, opt.Offline = cmp.Or(opt.FS, fsys.OS), false
	fs := opt.FS
	if _, err := MarkIncomplete(fs, path, false); err != nil {
		return err
	}
	path, err := resolve(fs, path)
	if err != nil {
		return err
	}
	if err := checkVacant(fs, path); err != nil {
		return err
	}
	lock, err := acquireLock(fs, path)
	if err != nil {
		return err
	}
	return errors.Join(assemble(fs, path, opt, fill), lock.Close())
}

// MarkIncomplete durably keeps new nodes from starting in path until [Assemble] has succeeded there. It creates the
// directory if necessary. A restore calls it before it reads its source, so that a failure doesn't look like an empty
// directory. undo tries to remove what this call has created.
//
// A directory with a node's files is not marked, unless evenWithNode is set and the node has its identity file. That node
// can still start, and then removes the mark.
func MarkIncomplete(fs fsys.FS, path string, evenWithNode bool) (undo func(), err error) {
	undo = func() {}
	defer fsys.OwnerOf(fs, path).Keep(path)()
	_, statErr := fs.Stat(path)
	if err := makeDir(fs, path); err != nil {
		return undo, err
	}
	mark := filepath.Join(path, assemblyDir)
	name, err := Obstacle(fs, path)
	if err != nil || name != "" && (name != identityFile || !evenWithNode) || isStaging(fs, mark) {
		return undo, err
	}
	undo = func() {
		if fs.Remove(mark) == nil && errors.Is(statErr, os.ErrNotExist) {
			_ = fs.Remove(path) // it fails unless the directory is empty
		}
	}
	return undo, createAssemblyDir(fs, path)
}

// createAssemblyDir durably creates the staging subdirectory of [Assemble], which marks path as incomplete.
func createAssemblyDir(fs fsys.FS, path string) error {
	if err := fs.MkdirAll(filepath.Join(path, assemblyDir), 0o700); err != nil {
		return fmt.Errorf("create a subdirectory in the data directory: %w", err)
	}
	resolved, err := resolve(fs, path)
	if err != nil {
		return err
	}
	return cmp.Or(fsys.SyncDir(fs, path), fsys.SyncAncestors(fs, resolved))
}

// assemble builds the new data directory in a staging subdirectory of path, and then moves its content into path.
func assemble(fs fsys.FS, path string, opt Options, fill func(*Dir) error) error {
	if err := checkVacant(fs, path); err != nil { // again, because the lock is held only now
		return err
	}
	if err := createAssemblyDir(fs, path); err != nil { // an earlier process may have ended before the sync
		return err
	}
	if err := removeAssembled(fs, path); err != nil {
		return err
	}
	within := filepath.Join(path, assemblyDir)
	d, err := Open(within, opt)
	if err != nil {
		return err
	}
	if err := errors.Join(fill(d), d.Close()); err != nil {
		return errors.Join(err, removeAssembled(fs, path))
	}
	return moveUp(fs, path, within)
}

// moveUp moves the content of the staging subdirectory within into path. It moves the
// identity file last, because that file marks the directory as complete.
func moveUp(fs fsys.FS, path, within string) error {
	names, err := fs.List(within)
	if err != nil {
		return fmt.Errorf("list data directory: %w", err)
	}
	for _, name := range names {
		if name == identityFile || name == lockFile {
			continue
		}
		if err := fs.Rename(filepath.Join(within, name), filepath.Join(path, name)); err != nil {
			return fmt.Errorf("assemble data directory: %w", err)
		}
	}
	// Sync the earlier renames first, or a power failure could leave the identity file in place without the other
	// files.
	if err := fsys.SyncDir(fs, path); err != nil {
		return err
	}
	if err := fs.Rename(filepath.Join(within, identityFile), filepath.Join(path, identityFile)); err != nil {
		return fmt.Errorf("assemble data directory: %w", err)
	}
	if err := fsys.SyncDir(fs, path); err != nil {
		return err
	}
	return fs.RemoveAll(within)
}

// checkVacant returns ErrOccupied if path has an [Obstacle].
func checkVacant(fs fsys.FS, path string) error {
	name, err := Obstacle(fs, path)
	if name != "" {
		return fmt.Errorf("%w: %s holds %q; choose one that is empty or missing", ErrOccupied, path, name)
	}
	return err
}

// Obstacle returns the name of a file in path that prevents [Assemble], or "". That is any name that a node uses,
// except for the leftovers of an unfinished Assemble.
func Obstacle(fs fsys.FS, path string) (string, error) {
	names, err := fs.List(path)
	if err != nil {
		return "", fmt.Errorf("list data directory: %w", err)
	}
	var leftovers []string
	if isStaging(fs, filepath.Join(path, assemblyDir)) {
		leftovers = []string{assemblyDir}
	}
	if mayHaveMoved(fs, path) {
		leftovers = append(leftovers, ownFiles...)
	}
	for _, name := range slices.Concat([]string{identityFile, assemblyDir, retiringDir}, ownFiles) {
		if slices.Contains(names, name) && !slices.Contains(leftovers, name) {
			return name, nil
		}
	}
	return "", nil
}

// mayHaveMoved reports whether an unfinished Assemble may have moved files from its staging subdirectory to path. If not,
// the other files in path belong to somebody else, and must not be deleted.
func mayHaveMoved(fs fsys.FS, path string) bool {
	within := filepath.Join(path, assemblyDir)
	_, err := fs.Stat(filepath.Join(within, identityFile)) // it is written first, and moved last
	return err == nil && isStaging(fs, within)
}

// removeAssembled removes the files of an unfinished Assemble. It keeps the empty staging subdirectory, which marks the
// data directory as incomplete.
func removeAssembled(fs fsys.FS, path string) error {
	// Remove the moved files first and durably, because only the staged identity file shows that they are leftovers.
	if mayHaveMoved(fs, path) {
		if err := removeAll(fs, path, ownFiles); err != nil {
			return err
		}
	}
	within := filepath.Join(path, assemblyDir)
	staged, err := fs.List(within)
	if err != nil {
		return fmt.Errorf("clear data directory: %w", err)
	}
	return removeAll(fs, within, staged)
}

// removeAll durably removes the named files and subdirectories from dir.
func removeAll(fs fsys.FS, dir string, names []string) error {
	for _, name := range names {
		if err := fs.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("clear data directory: %w", err)
		}
	}
	return fsys.SyncDir(fs, dir)
}
