//go:build !linux

package socket

import "runtime"

// Yield calls [runtime.Gosched]. On Linux, it also makes the runtime poll the sockets.
func Yield() { runtime.Gosched() }
