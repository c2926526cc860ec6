package address

import "golang.org/x/sys/windows"

// The errors of the operating system for an address that is in use, and for a refused
// connection. On Windows, sockets don't return the errors of package syscall.
const (
	ErrInUse   = windows.WSAEADDRINUSE
	ErrRefused = windows.WSAECONNREFUSED
)
