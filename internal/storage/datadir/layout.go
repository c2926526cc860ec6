package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	lockFile     = fsys.LockFile
	identityFile = "identity"
	stateFile    = "state"
	peersFile    = "peers"
	logDir       = "log"
	snapshotDir  = "snapshot"
	machineDir   = "machine"
	assemblyDir  = "assembling"   // see Assemble
	repairsFile  = "repairs"      // see DamageTracker
	asideDir     = "damaged"      // see Dir.SetAside
	stagingDir   = "fetched"      // see Dir.StagingPath
	retiringDir  = "retiring"     // see Retire
	keyringFile  = "keyring"      // see Dir.SaveKeyring
	hashesFile   = "state-hashes" // see Dir.SaveHashes; not in ownFiles, because earlier releases leave it behind
	lagFile      = "lag"          // see Dir.SaveLag; not in ownFiles either
	differsFile  = "differs"      // see Dir.SaveDiffers; not in ownFiles either
	tmpSuffix    = ".tmp"
)

// ownFiles lists the files and directories that a node creates after writing its identity file. Unrecognized files in
// the data directory are left alone.
var ownFiles = []string{
	stateFile, peersFile, logDir, snapshotDir, machineDir, repairsFile, asideDir, stagingDir, keyringFile,
	stateFile + tmpSuffix, peersFile + tmpSuffix, repairsFile + tmpSuffix, keyringFile + tmpSuffix,
}

// neededFiles lists the files and directories that a node must be able to read.
var neededFiles = []string{identityFile, stateFile, keyringFile, repairsFile, logDir, snapshotDir, machineDir}

// allFiles lists the files and directories of a node that have fixed names.
var allFiles = append([]string{
	lockFile, identityFile, identityFile + tmpSuffix, hashesFile, lagFile, differsFile,
	filekind.ProgramFile, ballast.ServerDir, ballast.StartDir,
}, ownFiles...)

// hasIdentity reports whether a directory has an identity file. It returns an error if the directory is unsafe to start
// a node in, for example because it has a log but no identity.
func hasIdentity(fs fsys.FS, path string) (bool, error) {
	names, err := fs.List(path)
	switch {
	case err != nil:
		return false, fmt.Errorf("list data directory: %w", err)
	// Check for an interrupted Retire before looking for the identity file. Retire may have moved the log away and left
	// the identity file, and no node must start on such a directory.
	case isStaging(fs, filepath.Join(path, retiringDir)):
		return false, fmt.Errorf("%s is %w: the command that moved the node's files away was interrupted; "+
			"repeat the command, or empty the directory", path, ErrAssembling)
	case slices.Contains(names, identityFile):
		return true, nil
	case isStaging(fs, filepath.Join(path, assemblyDir)):
		return false, fmt.Errorf("%s is %w: a restore or an import into it has not finished; repeat the restore, "+
			"from the subdirectory replaced-* if it has moved its source there; to start without data, empty the directory",
			path, ErrAssembling)
	}
	// Refuse a directory that has node files but no identity file: a new ID would inherit the old state, log and vote.
	for _, name := range ownFiles {
		if slices.Contains(names, name) {
			return false, damaged(filepath.Join(path, identityFile),
				fmt.Sprintf("the file is missing, although %q exists (if that is not muster's, rename it: muster needs the name)", name))
		}
	}
	if _, err := fs.Stat(filepath.Join(path, "member", "snap", "muster-restore.db")); err == nil {
		return false, fmt.Errorf("%s is %w yet: it holds a snapshot from etcdutl, which the first start of `muster serve` restores",
			path, ErrForeign)
	}
	// Refuse an etcd data directory, where a new node would serve an empty store instead of etcd's data.
	if _, err := fs.Stat(filepath.Join(path, "member", "snap", "db")); err == nil {
		return false, fmt.Errorf("%s is %w: it holds etcd's data; import it with `muster restore`, or choose another directory",
			path, ErrForeign)
	}
	return false, nil
}

// isStaging reports whether path is a staging directory of Assemble or Retire, which contains only a node's files. A
// directory with any other file is not muster's, whatever its name.
func isStaging(fs fsys.FS, path string) bool {
	if info, err := fs.Stat(path); err != nil || !info.IsDir() {
		return false
	}
	names, _ := fs.List(path) // an unreadable directory counts as muster's, so that no node starts
	return !slices.ContainsFunc(names, func(name string) bool {
		return name != lockFile && name != identityFile && name != identityFile+tmpSuffix && !slices.Contains(ownFiles, name)
	})
}

// makeDir creates the directory and its missing parents, but does not sync them.
func makeDir(fs fsys.FS, path string) error {
	if info, err := fs.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	return createError(path, fs.MkdirAll(path, 0o700))
}

// createError adds an explanation to err, an error from creating the data directory at path. It returns nil for nil.
func createError(path string, err error) error {
	if errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("create data directory %s: a part of the path is a file; choose another directory: %w", path, err)
	}
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	return nil
}
