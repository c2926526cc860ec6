package fsys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/windows"
)

// openFile opens a file that can be renamed and removed while it is open, as the Raft log
// requires. [os.Root] opens files with FILE_SHARE_DELETE, and [os.OpenFile] does not.
func openFile(name string, flag int) (*os.File, error) {
	dir, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	f, err := dir.OpenFile(filepath.Base(name), flag, 0o666)
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		e.Path = name
	}
	return f, err
}

// Sync implements [File]. Windows refuses to sync a file that is open only for reading,
// so Sync opens such a file again for writing.
func (f osFile) Sync() error {
	if err := f.File.Sync(); !errors.Is(err, windows.ERROR_ACCESS_DENIED) {
		return err
	}
	writable, err := openFile(f.Name(), os.O_RDWR)
	if err != nil {
		return err
	}
	return errors.Join(writable.Sync(), writable.Close())
}

// directory is an open directory. Windows can't sync directories, but NTFS journals changes to their entries.
type directory struct{ osFile }

func (directory) Sync() error     { return nil }
func (directory) SyncData() error { return nil }

func openDir(name string) (File, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return directory{osFile{f}}, nil
}

func lockFile(f *os.File) error {
	const all = ^uint32(0)
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY,
		0, all, all, new(windows.Overlapped))
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return fmt.Errorf("%w by another process", ErrLocked)
	}
	return err
}

func (osFS) Usage(name string) (Usage, error) {
	path, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return Usage{}, err
	}
	var u Usage
	if err := windows.GetDiskFreeSpaceEx(path, &u.Free, &u.Total, nil); err != nil {
		return Usage{}, &fs.PathError{Op: "get the free space", Path: name, Err: err}
	}
	return u, nil
}

func allocated(info os.FileInfo) int64 { return info.Size() }

// Windows has no user IDs, so its files count as root's, and as accessible.

func inodeOf(info os.FileInfo) (i inode) {
	if s, ok := info.Sys().(*syscall.Win32FileAttributeData); ok { // see Inode
		i.id[1] = uint64(s.CreationTime.HighDateTime)<<32 | uint64(s.CreationTime.LowDateTime)
	}
	return i
}

func mayUse(string, bool, bool) bool { return true }

func mayWrite(path string) error {
	_, err := os.Stat(path)
	return errors.Unwrap(err)
}

func setUser(int, int, []int) error { return errors.ErrUnsupported }
