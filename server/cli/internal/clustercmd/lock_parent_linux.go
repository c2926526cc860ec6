package clustercmd

import "syscall"

// dieWithParent makes the kernel kill the command if muster dies, because nobody renews the lock then.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
