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
// not use the Dir afterwards. If Assemble is interrupted, no node starts on the
// directory, and Assemble can be repeated. On return the directory is durable. If fill fails and
// the directory was missing or empty before, Assemble leaves it missing or empty.
//
// path must have no files of a node, except those of an interrupted Assemble. Otherwise the error
// is [ErrOccupied]. Other errors are [ErrInUse] and those of fill.
func Assemble(path string, opt Options, fill func(*Dir) error) error {
	opt.FS, opt.Offline = cmp.Or(opt.FS, fsys.OS), false
	fs := opt.FS
	before, listErr := fs.List(path)
	giveBack := fsys.OwnerOf(fs, path).Keep(path)
	if err := makeDir(fs, path); err != nil {
		return err
	}
	giveBack() // so that the directory has its owner even if this process is killed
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
	err = errors.Join(assemble(fs, path, opt, fill), lock.Close())
	if err != nil && len(before) == 0 {
		removeUnused(fs, path, errors.Is(listErr, os.ErrNotExist))
	}
	return err
}

// removeUnused removes the lock file if it is the only file in path. It then removes the directory too, if Assemble
// created it. Errors are ignored, because the caller has a more important one to report.
func removeUnused(fs fsys.FS, path string, created bool) {
	names, _ := fs.List(path)
	if slices.Equal(names, []string{lockFile}) && fs.Remove(filepath.Join(path, lockFile)) == nil && created {
		_ = fs.Remove(path)
	}
}

// assemble builds the new data directory in a staging subdirectory of path, and then moves its content into path.
func assemble(fs fsys.FS, path string, opt Options, fill func(*Dir) error) error {
	if err := checkVacant(fs, path); err != nil { // again, because the lock is held only now
		return err
	}
	if err := removeAssembled(fs, path); err != nil {
		return err
	}
	if err := fsys.SyncAncestors(fs, path); err != nil {
		return err
	}
	within := filepath.Join(path, assemblyDir)
	if err := fs.MkdirAll(within, 0o700); err != nil {
		return fmt.Errorf("create a subdirectory in the data directory: %w", err)
	}
	// Make the staging subdirectory durable first, because its presence marks the data directory as incomplete.
	if err := fsys.SyncDir(fs, path); err != nil {
		return err
	}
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
// except for the leftovers of an interrupted Assemble.
func Obstacle(fs fsys.FS, path string) (string, error) {
	names, err := fs.List(path)
	if err != nil {
		return "", fmt.Errorf("list data directory: %w", err)
	}
	var leftovers []string
	if isStaging(fs, filepath.Join(path, assemblyDir)) {
		leftovers = append([]string{assemblyDir}, ownFiles...)
	}
	for _, name := range slices.Concat([]string{identityFile, assemblyDir, retiringDir}, ownFiles) {
		if slices.Contains(names, name) && !slices.Contains(leftovers, name) {
			return name, nil
		}
	}
	return "", nil
}

// removeAssembled removes the files of an interrupted Assemble. The staging subdirectory
// is removed last, because it marks the data directory as incomplete.
func removeAssembled(fs fsys.FS, path string) error {
	for _, name := range ownFiles {
		if err := fs.RemoveAll(filepath.Join(path, name)); err != nil {
			return fmt.Errorf("clear data directory: %w", err)
		}
	}
	// Remove the staging subdirectory last, because it marks the other files as incomplete. Otherwise, after a crash,
	// the next Assemble could mistake leftover files for a real node.
	if err := fsys.SyncDir(fs, path); err != nil {
		return err
	}
	if err := fs.RemoveAll(filepath.Join(path, assemblyDir)); err != nil {
		return fmt.Errorf("clear data directory: %w", err)
	}
	return fsys.SyncDir(fs, path)
}
