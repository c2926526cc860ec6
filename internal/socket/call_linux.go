//go:build !race

package socket

import (
	"syscall"
	"unsafe"
)

// call makes the system call SYS_READ or SYS_WRITE without notifying the scheduler. b must not be empty.
func call(trap, fd uintptr, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	return int(n), errno
}
