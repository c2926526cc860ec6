package backups

import (
	"io/fs"
	"syscall"
)

// inode returns the time at which a file was created, or 0 if it is unknown. Like an inode number, it differs in a copy.
func inode(info fs.FileInfo) uint64 {
	if s, ok := info.Sys().(*syscall.Win32FileAttributeData); ok {
		return uint64(s.CreationTime.HighDateTime)<<32 | uint64(s.CreationTime.LowDateTime)
	}
	return 0
}
