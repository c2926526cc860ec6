package fsys

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/descriptors"
)

// OS is the real file system. While a member is running, opening a file waits if the process is out of descriptors.
var OS FS = osFS{}

// ErrLocked is returned by [FS.Lock] if the file is locked, by this or another process.
var ErrLocked = errors.New("the lock is held")

type osFS struct{}

func (osFS) Create(name string) (File, error) {
	return open(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

// Private returns a file system whose Create makes files that only their owner can read. File
// systems other than [OS] have no permissions, and are returned unchanged.
func Private(fs FS) FS {
	if fs == OS {
		return privateFS{}
	}
	return fs
}

type privateFS struct{ osFS }

func (privateFS) Create(name string) (File, error) { return CreateWithMode(OS, name, 0o600) }

func (osFS) Open(name string) (File, error) { return open(name, os.O_RDONLY) }

func (osFS) OpenReadWrite(name string) (File, error) { return open(name, os.O_RDWR|os.O_CREATE) }

func (osFS) OpenDir(name string) (File, error) { return openDir(name) }

func (osFS) Remove(name string) error { return os.Remove(name) }

// RemoveAll implements [FS]. It retries for about a second if a directory is not empty: NFS and FUSE rename an open
// file instead of deleting it, and FUSE learns only after a delay that the file was closed.
func (osFS) RemoveAll(name string) error {
	for pause := time.Millisecond; ; pause *= 2 {
		err := descriptors.Retry(func() error { return os.RemoveAll(name) })
		if !errors.Is(err, syscall.ENOTEMPTY) || pause > time.Second/2 {
			return err
		}
		time.Sleep(pause)
	}
}

func (osFS) Rename(oldname, newname string) error         { return os.Rename(oldname, newname) }
func (osFS) MkdirAll(name string, perm fs.FileMode) error { return os.MkdirAll(name, perm) }
func (osFS) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }

func (osFS) List(name string) ([]string, error) {
	dir, err := descriptors.Open(func() (*os.File, error) { return os.Open(name) })
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Readdirnames(-1)
}

func open(name string, flag int) (File, error) {
	f, err := descriptors.Open(func() (*os.File, error) { return openFile(name, flag) })
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

// osFile adds the method SyncData to an os.File, to implement [File].
type osFile struct{ *os.File }

// held is the set of files that this process has locked, by absolute path. It is needed
// because the operating system lets a process lock a file twice, and releases the lock
// when any descriptor of the file is closed.
var held = struct {
	sync.Mutex
	paths map[string]bool
}{paths: map[string]bool{}}

func (osFS) Lock(name string) (io.Closer, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return nil, err
	}
	held.Lock()
	defer held.Unlock()
	// Check before opening the file: closing a second descriptor would release the lock that this process holds.
	if held.paths[path] {
		return nil, fmt.Errorf("%w by this process", ErrLocked)
	}
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		_ = f.Close()
		return nil, err
	}
	held.paths[path] = true
	return &osLock{f, path}, nil
}

type osLock struct {
	f    *os.File
	path string
}

func (l *osLock) Close() error {
	held.Lock()
	defer held.Unlock()
	delete(held.paths, l.path)
	return l.f.Close()
}

// CheckSpace returns an error that wraps ENOSPC if fewer than need bytes are free in
// dir. It returns nil if the free space is unknown.
func CheckSpace(fs FS, dir string, need int64) error {
	u, err := fs.Usage(dir)
	if err != nil || u.Total == 0 || u.Free >= uint64(need) {
		return nil
	}
	return fmt.Errorf("%w: %d MiB are needed in %s, but only %d MiB are free", syscall.ENOSPC, need>>20+1, dir, u.Free>>20)
}
