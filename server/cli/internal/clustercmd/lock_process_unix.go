//go:build unix

package clustercmd

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// notifyStop relays termination signals to c. It also disables Ctrl-Z, because suspending this process would let the lock
// expire while the command is still running.
func notifyStop(c chan<- os.Signal) {
	signal.Notify(c, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(c, syscall.SIGHUP)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTSTP)
}

// isolate makes cmd start a process group, so that a signal can reach its children too.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	dieWithParent(cmd.SysProcAttr)
}

// signalGroup sends a signal to the process group of p.
func signalGroup(p *os.Process, s os.Signal) {
	_ = syscall.Kill(-p.Pid, s.(syscall.Signal)) // fails if all have ended
	_ = syscall.Kill(-p.Pid, syscall.SIGCONT)    // a process that has tried to read from the terminal is stopped
}
