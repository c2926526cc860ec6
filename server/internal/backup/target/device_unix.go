//go:build unix

package target

import "syscall"

// sameFileSystem reports whether two paths exist and are on one file system.
func sameFileSystem(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}
