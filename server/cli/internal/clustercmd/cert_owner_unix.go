//go:build unix

package clustercmd

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner copies another file's owner and group to f, so that a file stays readable to its service when root replaces
// it.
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
