package backups

import (
	"io/fs"
	"syscall"
)

// inode uses the file's creation time in place of an inode number, since both change when a file is copied. It returns
// 0 if the time is unknown.
func inode(info fs.FileInfo) uint64 {
	if s, ok := info.Sys().(*syscall.Win32FileAttributeData); ok {
		return uint64(s.CreationTime.HighDateTime)<<32 | uint64(s.CreationTime.LowDateTime)
	}
	return 0
}
