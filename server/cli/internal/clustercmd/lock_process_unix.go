//go:build unix

package clustercmd

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// notifyStop relays termination signals to c. It also disables Ctrl-Z, because a suspended process loses its lock.
func notifyStop(c chan<- os.Signal) {
	signal.Notify(c, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(c, syscall.SIGHUP)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTSTP)
}

// isolate makes cmd start a process group, which a signal to this process's group doesn't reach.
func isolate(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// signalGroup sends a signal to the process group of p.
func signalGroup(p *os.Process, s os.Signal) {
	_ = syscall.Kill(-p.Pid, s.(syscall.Signal)) // fails if all have ended
	resume(p)                                    // a process that has tried to read from the terminal is stopped
}

// resume continues the stopped processes in the group of p.
func resume(p *os.Process) { _ = syscall.Kill(-p.Pid, syscall.SIGCONT) }

// startWork starts the command of a guard. exited receives its exit code. After that, allGone is closed when the
// processes that the command has started have ended too.
func startWork(cmd *exec.Cmd) (exited chan int, allGone chan struct{}, err error) {
	isolate(cmd)
	prepareGuard(cmd.SysProcAttr)
	if err := cmd.Start(); err != nil {
		return nil, nil, err
	}
	exited, allGone = make(chan int), make(chan struct{})
	go func() {
		defer close(allGone)
		for { // until no child is left; on Linux, that includes the orphans among the descendants
			var status syscall.WaitStatus
			if pid, err := syscall.Wait4(-1, &status, 0, nil); pid == cmd.Process.Pid {
				exited <- exitCode(status)
			} else if errors.Is(err, syscall.ECHILD) {
				break
			}
		}
		for syscall.Kill(-cmd.Process.Pid, 0) == nil {
			time.Sleep(killInterval)
		}
	}()
	return exited, allGone, nil
}
