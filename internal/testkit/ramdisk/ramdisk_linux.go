package ramdisk

import "golang.org/x/sys/unix"

// usable reports whether dir has enough free space, and tests may write and run programs there.
func usable(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && unix.Access(dir, unix.W_OK) == nil &&
		fs.Flags&unix.ST_NOEXEC == 0 && fs.Bavail*uint64(fs.Bsize) >= minFree
}
