//go:build unix

package fsys

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func openFile(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o666) }

func openDir(name string) (File, error) { return open(name, os.O_RDONLY) }

// lockFile locks the file until the process ends. It uses fcntl and not flock, because the two
// ignore each other, and released versions use fcntl.
func lockFile(f *os.File) error {
	whole := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &whole)
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%w by another process", ErrLocked)
	}
	return err
}

func (osFS) Usage(name string) (Usage, error) {
	var s unix.Statfs_t
	for {
		err := unix.Statfs(name, &s)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err == nil && s.Blocks == 0 { // many FUSE file systems report no size; that doesn't mean full
			err = errors.ErrUnsupported
		}
		if err != nil {
			return Usage{}, &os.PathError{Op: "statfs", Path: name, Err: err}
		}
		return usageOf(&s), nil
	}
}

func usageOf(s *unix.Statfs_t) Usage {
	// On FreeBSD, Bavail is negative while root uses the reserved blocks.
	free := uint64(max(int64(s.Bavail), 0))
	//nolint:unconvert // the fields are signed on some systems
	u := Usage{
		Free: free * blockSize(s), Total: uint64(s.Blocks) * blockSize(s),
		FreeInodes: uint64(max(s.Ffree, 0)), Inodes: uint64(s.Files),
	}
	if u.FreeInodes >= u.Inodes { // made-up numbers, as in VirtualBox: even the root directory would use an inode
		u.FreeInodes, u.Inodes = 0, 0
	}
	return u
}

// allocated returns the size of a file without its holes.
func allocated(info os.FileInfo) int64 {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return min(info.Size(), s.Blocks*512)
	}
	return info.Size()
}

func inodeOf(info os.FileInfo) inode {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return inode{}
	}
	//nolint:unconvert // the types differ between systems
	return inode{true, [2]uint64{uint64(s.Dev), s.Ino}, uint64(s.Nlink), Owner{int(s.Uid), int(s.Gid)}}
}

// mayUse reports whether the permissions of a file let this process read it, and write or search it if asked.
func mayUse(path string, write, search bool) bool {
	mode := uint32(unix.R_OK)
	if write {
		mode |= unix.W_OK
	}
	if search {
		mode |= unix.X_OK
	}
	return !errors.Is(unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS), unix.EACCES)
}

// mayWrite returns the error number with which a write to the file or directory would be refused, or nil.
func mayWrite(path string) error {
	return unix.Faccessat(unix.AT_FDCWD, path, unix.W_OK, unix.AT_EACCESS)
}

func setUser(uid, gid int, groups []int) error {
	if err := errors.Join(syscall.Setgroups(groups), syscall.Setgid(gid)); err != nil {
		return err
	}
	return syscall.Setuid(uid)
}
