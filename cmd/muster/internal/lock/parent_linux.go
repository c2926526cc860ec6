package lock

import "syscall"

// dieWithParent has the process killed if this one is killed, and so can no longer renew the lock.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
