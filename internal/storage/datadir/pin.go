package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
)

// ErrPinPlace is returned if a [PinFile] can't be written at the given path.
var ErrPinPlace = errors.New("can't write the pin file")

// PinFile is a file outside of the data directory, usually on another disk. It shows
// which cluster a node belonged to if its data directory is lost.
type PinFile struct {
	fs   fsys.FS
	path string
}

// OpenPin returns the [PinFile] at path, or [ErrPinPlace] if the file can't be written.
// The parent directory must exist: a missing directory may mean that a disk is not
// mounted. A nil fs means fsys.OS.
func OpenPin(fs fsys.FS, path string) (*PinFile, error) {
	fs = cmp.Or(fs, fsys.OS)
	return openPin(fs, path, func(probe string) error {
		if err := write(fs, nil, probe, nil); err != nil {
			return err
		}
		return fs.Remove(probe)
	})
}

// CheckPin is like [OpenPin] on the operating system's file system, but writes nothing.
func CheckPin(path string) (*PinFile, error) { return openPin(fsys.OS, path, fsys.CheckWrite) }

func openPin(fs fsys.FS, path string, tryWrite func(probe string) error) (*PinFile, error) {
	dir := filepath.Dir(path)
	info, err := fs.Stat(dir)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w at %s: %w; create its directory, or mount its disk", ErrPinPlace, path, err)
	case !info.IsDir():
		return nil, fmt.Errorf("%w at %s: %s is not a directory", ErrPinPlace, path, dir)
	}
	if info, err := fs.Stat(path); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%w at %s: it is a directory; name a file in it", ErrPinPlace, path)
	}
	if err := tryWrite(path + tmpSuffix); err != nil {
		return nil, fmt.Errorf("%w at %s: %w; let this user write in %s, or choose another path", ErrPinPlace, path, err, dir)
	}
	return &PinFile{fs: fs, path: path}, nil
}

// Path returns the path of the file.
func (p *PinFile) Path() string { return p.path }

// LoadPin decodes the value last saved by SavePin into v. It returns false if nothing was
// saved, [ErrDamaged] if the file is damaged, and [fsys.ErrNoAccess] if this user may not read it.
func (p *PinFile) LoadPin(v any) (bool, error) {
	b, err := readAll(p.fs, p.path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if errors.Is(err, os.ErrPermission) {
		return false, fmt.Errorf("%w: this user can't read the pin file %s; run as root: chown %d %s",
			fsys.ErrNoAccess, p.path, os.Geteuid(), wording.ShellQuote(p.path))
	}
	if err == nil {
		err = decode(p.path, b, v)
		if err == nil || !errors.Is(err, ErrDamaged) { // it may be from a newer muster
			return true, err
		}
	}
	reason := "can't be read (" + err.Error() + ")"
	if errors.Is(err, ErrDamaged) {
		reason = "was changed, or was not written by muster"
	}
	// A damaged pin file must not count as a missing one, which would let the node found another cluster.
	return false, fmt.Errorf("%w %s: the pin file %s, so this node can't tell which cluster it belonged to; "+
		"restore the file, or delete it if that cluster is gone for good",
		ErrDamaged, p.path, reason)
}

// SavePin durably replaces the content of the file with v, encoded as JSON. On failure it
// returns [ErrFailed].
func (p *PinFile) SavePin(v any) error {
	dir, name := filepath.Dir(p.path), filepath.Base(p.path)
	defer fsys.OwnerOf(p.fs, dir).Keep(dir, name)()
	b, err := encode(v)
	if err == nil {
		err = replace(p.fs, nil, dir, name, b)
	}
	if err != nil {
		return fmt.Errorf("%w: store the pin %s: %w", ErrFailed, p.path, err)
	}
	return nil
}
