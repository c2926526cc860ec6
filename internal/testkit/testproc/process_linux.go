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

// awaitStop waits until all threads of the process have stopped, or it has ended, if the signal is SIGSTOP. One thread
// receives the signal, and the others keep running until that one is scheduled.
func awaitStop(pid int, s os.Signal) {
	for again := s == syscall.SIGSTOP; again; {
		err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
		again = errors.Is(err, unix.EINTR)
	}
}
