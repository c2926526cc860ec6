//go:build unix && !linux

package clustercmd

import "syscall"

// dieWithParent does nothing, because only Linux can kill a process together with its parent.
func dieWithParent(*syscall.SysProcAttr) {}
