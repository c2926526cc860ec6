//go:build !linux

package socket

import "net"

// Wrap returns c, because only Linux has stable system calls.
func Wrap(c net.Conn) net.Conn { return c }
