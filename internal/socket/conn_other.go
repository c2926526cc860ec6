//go:build !linux || race

package socket

import "net"

// Wrap returns c. Only Linux has stable system calls, and the race detector learns from package syscall that a read
// happens after a write.
func Wrap(c net.Conn) net.Conn { return c }
