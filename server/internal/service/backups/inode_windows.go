package backups

import (
	"io/fs"
	"syscall"
)

// inode returns the file's creation time, or 0 if unknown, as the Windows substitute for an inode number. Like an inode
// number, it changes when the file is copied.
func inode(info fs.FileInfo) uint64 {
	if s, ok := info.Sys().(*syscall.Win32FileAttributeData); ok {
		return uint64(s.CreationTime.HighDateTime)<<32 | uint64(s.CreationTime.LowDateTime)
	}
	return 0
}
