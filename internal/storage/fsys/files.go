package fsys

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/musterhq/muster/internal/descriptors"
)

// The functions in this file are like those of the same name in package os, but work on any [FS]. Only [OS] supports
// permissions and symbolic links.

// ReadFile returns the content of a file.
func ReadFile(fsys FS, name string) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// CreateWithMode is like [FS.Create], but gives a new file the permissions perm.
func CreateWithMode(fsys FS, name string, perm fs.FileMode) (File, error) {
	if fsys != OS {
		return fsys.Create(name)
	}
	f, err := descriptors.Open(func() (*os.File, error) { return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, perm) })
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

// Mkdir creates a directory. It fails if the directory exists, or if its parent is missing.
func Mkdir(fsys FS, name string, perm fs.FileMode) error {
	if fsys == OS {
		return os.Mkdir(name, perm)
	}
	if _, err := fsys.Stat(filepath.Dir(name)); err != nil {
		return err
	}
	if _, err := fsys.Stat(name); err == nil {
		return &fs.PathError{Op: "mkdir", Path: name, Err: fs.ErrExist}
	}
	return fsys.MkdirAll(name, perm)
}

// MkdirTemp creates a private directory with a new name that begins with prefix, and returns its path.
// An empty parent stands for [os.TempDir].
func MkdirTemp(fsys FS, parent, prefix string) (string, error) {
	if fsys == OS {
		return os.MkdirTemp(parent, prefix)
	}
	name, err := tempName(fsys, parent, prefix)
	if err != nil {
		return "", err
	}
	return name, Mkdir(fsys, name, 0o700)
}

// CreateTemp is like [MkdirTemp] for a file, which it opens for reading and writing.
func CreateTemp(fsys FS, parent, prefix string) (f File, name string, err error) {
	if fsys == OS {
		f, err := descriptors.Open(func() (*os.File, error) { return os.CreateTemp(parent, prefix) })
		if err != nil {
			return nil, "", err
		}
		return osFile{f}, f.Name(), nil
	}
	if name, err = tempName(fsys, parent, prefix); err != nil {
		return nil, "", err
	}
	f, err = fsys.Create(name)
	return f, name, err
}

// tempName returns an unused path in parent. If parent is "", it uses os.TempDir and creates that directory, since an
// in-memory file system starts without it.
func tempName(fsys FS, parent, prefix string) (name string, err error) {
	if parent == "" {
		err = fsys.MkdirAll(os.TempDir(), 0o700)
	}
	return filepath.Join(cmp.Or(parent, os.TempDir()), prefix+rand.Text()), err
}

// Lstat is like [FS.Stat], but describes a symbolic link and not the file that it leads to.
func Lstat(fsys FS, name string) (fs.FileInfo, error) {
	if fsys == OS {
		return os.Lstat(name)
	}
	return fsys.Stat(name)
}

// SameFile reports whether a and b describe the same file. Either may be nil. On file systems other than [OS], it
// compares the pointers returned by Sys.
func SameFile(a, b fs.FileInfo) bool {
	return a != nil && b != nil && (os.SameFile(a, b) || a.Sys() != nil && a.Sys() == b.Sys())
}

// SamePath reports whether two paths of the operating system lead to the same existing file.
func SamePath(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// IsMissing reports whether err says that a file doesn't exist, or that one of its parents is not a directory.
func IsMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
