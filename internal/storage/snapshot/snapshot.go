package snapshot

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Snapshot is a complete snapshot in a [Store]. Use [Store.Acquire] to keep its
// files while [Store.Prune] may run.
type Snapshot struct {
	Meta
	Files []File // sorted by path; must not be changed

	disk disk
	dir  string
	refs int // users; guarded by the lock of the store

	checked atomic.Bool           // the files have passed the Check of the store
	damage  atomic.Pointer[error] // see Damage
}

// These are the names of the entries in a snapshot's directory.
const (
	manifestName     = "MANIFEST"
	manifestCopyName = "MANIFEST.copy" // read only if the manifest is damaged; earlier releases don't write it
	dataDir          = "data"
)

func dirName(index, term uint64) string { return fmt.Sprintf("image-%016x-%016x", index, term) }

// Dir returns the directory with the files that the state machine wrote.
func (s *Snapshot) Dir() string { return filepath.Join(s.dir, dataDir) }

// Size returns the total size of the files in bytes.
func (s *Snapshot) Size() int64 { return totalSize(s.Files) }

// changed returns the error for a file that differs from the manifest.
func changed(name string, f File, size int64, sum uint32) error {
	return fmt.Errorf("%w: %s: bytes 0 to %d: the file has changed since it was written (its checksum is %08x, "+
		"but the manifest lists %08x for %d bytes)",
		ErrDamaged, name, size, sum, f.CRC32C, f.Size)
}

// file returns the description of a file, and false if there is no such file.
func (s *Snapshot) file(name string) (File, bool) {
	if s == nil {
		return File{}, false
	}
	i, ok := slices.BinarySearchFunc(s.Files, name, func(f File, name string) int { return strings.Compare(f.Path, name) })
	if !ok {
		return File{}, false
	}
	return s.Files[i], true
}

func (s *Snapshot) manifest() manifest {
	return manifest{Version: manifestVersion, Meta: s.Meta, Files: s.Files}
}

// openSnapshot reads a snapshot's manifest from the given file in dir, and checks the file sizes against it. It returns
// ErrDamaged on a mismatch. As long as the manifest itself is intact, the snapshot is returned along with the error.
func openSnapshot(fs fsys.FS, dir, file string) (*Snapshot, error) {
	s := &Snapshot{disk: disk{fs}, dir: dir}
	name := filepath.Join(dir, file)
	b, err := s.disk.readFile(name, maxManifest+int64(manifestHead))
	if err != nil {
		return nil, readError(err)
	}
	m, err := decodeManifest(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	s.Meta, s.Files = m.Meta, m.Files
	if want := dirName(s.Index, s.Term); filepath.Base(dir) != want {
		return nil, fmt.Errorf("%w: the manifest %s belongs to another snapshot, %s", ErrDamaged, name, want)
	}
	return s, s.noteDamage(s.verifySizes())
}
