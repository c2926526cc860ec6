//go:build race

package socket

import (
	"errors"
	"syscall"
)

// call makes the system call SYS_READ or SYS_WRITE through syscall.Read or syscall.Write. Unlike a raw call, these tell
// the race detector that they access b, and that a read happens after the peer's write.
func call(trap, fd uintptr, b []byte) (int, syscall.Errno) {
	transfer := syscall.Write
	if trap == syscall.SYS_READ {
		transfer = syscall.Read
	}
	n, err := transfer(int(fd), b)
	errno, _ := errors.AsType[syscall.Errno](err)
	return n, errno
}
