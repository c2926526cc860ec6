//go:build !linux

package clustercmd

import (
	"os"
	"syscall"
)

func executable() (string, error) { return os.Executable() }

// signalWork sends a signal to the process group of the guard's command. Only Linux can find the other descendants.
func signalWork(command *os.Process, s syscall.Signal) { signalGroup(command, s) }

func prepareGuard(*syscall.SysProcAttr) {}

func adoptOrphans() (kill func()) { return func() {} }
