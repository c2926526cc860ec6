package clustercmd

import "syscall"

// detached keeps Ctrl+C from closing a browser that the command has started.
var detached = &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
