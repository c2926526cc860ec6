package testproc

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// attributes puts the process into its own group, so that Ctrl-C in the
// terminal reaches only the test, which then ends the process. If the test
// dies, the kernel kills the process.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// awaitStop waits for a SIGSTOP to stop all threads of the process, or for the process to exit. The threads keep
// running until the one that receives the signal is scheduled. For other signals, awaitStop returns at once.
func awaitStop(pid int, s os.Signal) {
	for again := s == syscall.SIGSTOP; again; {
		err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
		again = errors.Is(err, unix.EINTR)
	}
}
