//go:build unix

package trustcmd

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives f the owner and the group of another file. A job that runs as root must not take a
// file away from the service that reads it.
func copyOwner(f *os.File, other fs.FileInfo) error {
	stat, ok := other.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	// Other users may be unable to do that. It does no harm if everybody may read the file.
	if err := f.Chown(int(stat.Uid), int(stat.Gid)); err != nil && other.Mode().Perm()&0o004 == 0 {
		return err
	}
	return nil
}
