package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	lockFile     = "LOCK"
	identityFile = "identity"
	stateFile    = "state"
	peersFile    = "peers"
	logDir       = "log"
	snapshotDir  = "snapshot"
	machineDir   = "machine"
	assemblyDir  = "assembling" // see Assemble
	repairsFile  = "repairs"    // see Dir.SaveRepairs
	asideDir     = "damaged"    // see Dir.SetAside
	stagingDir   = "fetched"    // see Dir.StagingPath
	tmpSuffix    = ".tmp"
)

// hasIdentity reports whether a directory has an identity file. If it has none, the
// directory must be empty apart from ignored files and leftovers of an interrupted first
// Open. Otherwise hasIdentity returns an error.
func hasIdentity(fs fsys.FS, path string) (bool, error) {
	names, err := fs.List(path)
	if err != nil {
		return false, fmt.Errorf("list data directory: %w", err)
	}
	if slices.Contains(names, identityFile) {
		return true, nil
	}
	if slices.Contains(names, assemblyDir) {
		return false, fmt.Errorf("%s is %w: the command that created it was interrupted; repeat the command, or empty the directory",
			path, ErrAssembling)
	}
	slices.Sort(names)
	if slices.Contains(names, stateFile) { // other names, such as asideDir, must not hide this one
		names = []string{stateFile}
	}
	for _, name := range names {
		if ignored(name) {
			continue
		}
		switch name {
		case lockFile, identityFile + tmpSuffix:
		case stateFile, peersFile, logDir, snapshotDir, machineDir:
			return false, damaged(filepath.Join(path, identityFile), fmt.Sprintf("the file is missing, although %q exists", name))
		default:
			return false, fmt.Errorf("%s is %w: it holds %q and no identity; choose another directory, which may be empty or missing",
				path, ErrForeign, name)
		}
	}
	return false, nil
}

// ignored reports whether a file may be present in a directory that must be empty:
// lost+found of a new file system, or a dot file of a home directory. muster's own files
// never start with a dot.
func ignored(name string) bool { return name == "lost+found" || strings.HasPrefix(name, ".") }

// makeDir creates the directory and its missing parents, but does not sync them.
func makeDir(fs fsys.FS, path string) error {
	if info, err := fs.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	err := fs.MkdirAll(path, 0o700)
	if errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("create data directory %s: a part of the path is a file; choose another directory: %w", path, err)
	}
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	return nil
}
