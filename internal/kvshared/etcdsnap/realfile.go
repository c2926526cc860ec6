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

// readReal calls read with the path of a real file that has the content of the file at path.
func readReal(fs fsys.FS, path string, read func(path string) error) error {
	if fs == fsys.OS {
		return read(path)
	}
	return withScratch(func(scratch string) error {
		if err := copyFile(fsys.OS, scratch, fs, path); err != nil {
			return err
		}
		return read(scratch)
	})
}

// writeReal creates the file at path in fs. It calls write with the path at which write must create a real file, and
// copies that file to fs if necessary.
func writeReal(fs fsys.FS, path string, write func(path string) error) error {
	if fs == fsys.OS {
		return write(path)
	}
	return withScratch(func(scratch string) error {
		if err := write(scratch); err != nil {
			return err
		}
		return copyFile(fs, path, fsys.OS, scratch)
	})
}

// withScratch calls use with a path in a real temporary directory, and then removes the directory.
func withScratch(use func(path string) error) (err error) {
	dir, err := os.MkdirTemp("", "muster-bbolt-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return use(filepath.Join(dir, "db"))
}

func copyFile(to fsys.FS, toPath string, from fsys.FS, fromPath string) error {
	src, err := from.Open(fromPath)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := fsys.Private(to).Create(toPath)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return cmp.Or(err, dst.Close())
}
