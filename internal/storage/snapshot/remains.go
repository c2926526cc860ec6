package snapshot

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Remains is what can be read of a snapshot that may be damaged.
type Remains struct {
	Index uint64
	Dir   string // of the state machine's files

	// Snapshot is nil if both the manifest and its copy are damaged.
	Snapshot *Snapshot
	// ManifestErr says why the manifest can't be read, or is nil.
	ManifestErr error
}

// ReadRemains returns the snapshots in dir, newest first. Unlike Open, it changes no file.
func ReadRemains(dir string, fs fsys.FS) ([]Remains, error) {
	names, err := fs.List(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	slices.Sort(names)
	var all []Remains
	for _, name := range slices.Backward(names) {
		var index, term uint64
		if _, err := fmt.Sscanf(name, snapshotPrefix+"%x-%x", &index, &term); err != nil {
			continue
		}
		path := filepath.Join(dir, name)
		r := Remains{Index: index, Dir: filepath.Join(path, dataDir)}
		if r.Snapshot, err = openSnapshot(fs, path, manifestName); r.Snapshot == nil && errors.Is(err, ErrDamaged) {
			r.ManifestErr = err
			r.Snapshot, err = openSnapshot(fs, path, manifestCopyName)
		}
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

// Verify returns [ErrDamaged] unless the manifest or its copy is readable, and all files match it.
func (r Remains) Verify(pace Pace) error {
	if r.Snapshot == nil {
		return r.ManifestErr
	}
	if err := r.Snapshot.Damage(); err != nil {
		return err
	}
	return r.Snapshot.verifyFiles(pace)
}

// RestoreManifest durably rewrites the manifest from its spare copy. It first calls setAside with the damaged file's
// path.
func (r Remains) RestoreManifest(setAside func(path string) error) error {
	s := r.Snapshot
	b, err := s.manifest().encode()
	if err != nil {
		return err
	}
	path := filepath.Join(s.dir, manifestName)
	if err := setAside(path); err != nil {
		return err
	}
	if err := s.disk.writeFile(path, b); err != nil {
		return err
	}
	return s.disk.syncDir(s.dir)
}
