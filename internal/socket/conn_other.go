//go:build !linux

package socket

import "net"

// Wrap returns c unchanged. The optimization uses raw system calls, which are a stable interface only on Linux.
func Wrap(c net.Conn) net.Conn { return c }
