//go:build !linux

package testproc

import (
	"os"
	"syscall"
)

func attributes() *syscall.SysProcAttr { return nil }

func awaitStop(int, os.Signal) {}
