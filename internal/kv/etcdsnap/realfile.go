package etcdsnap

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// bbolt maps its file into memory, so it needs a file of the operating system. If a database is on
// another file system, as in tests, bbolt therefore works on a copy in a real temporary directory.

// readReal passes the callback a path at which the operating system can open the file. If fs is not the real file
// system, it makes a temporary copy.
func readReal(fs fsys.FS, path string, read func(path string) error) (err error) {
	if fs == fsys.OS {
		return read(path)
	}
	dir, err := os.MkdirTemp("", "muster-bbolt-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	realPath := filepath.Join(dir, "db")
	if err := copyToReal(fs, path, realPath); err != nil {
		return err
	}
	return read(realPath)
}

// copyToReal copies the file at path in fs to realPath in the operating system's file system.
func copyToReal(fs fsys.FS, path, realPath string) error {
	src, err := fs.Open(path)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := fsys.Private(fsys.OS).Create(realPath)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return cmp.Or(err, dst.Close())
}
