//go:build unix

package trustcmd

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives f the owner and the group of another file, so that a service can still read a file that a job running
// as root has replaced.
func copyOwner(f *os.File, other fs.FileInfo) error {
	stat, ok := other.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	// Chown may fail for users other than root. That is harmless if the file is world-readable.
	if err := f.Chown(int(stat.Uid), int(stat.Gid)); err != nil && other.Mode().Perm()&0o004 == 0 {
		return err
	}
	return nil
}
