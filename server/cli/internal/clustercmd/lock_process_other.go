//go:build !unix

package clustercmd

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// notifyStop relays termination signals to c.
func notifyStop(c chan<- os.Signal) { signal.Notify(c, os.Interrupt, syscall.SIGTERM) }

func isolate(*exec.Cmd) {}

// signalGroup always kills p, because this platform can't send any other signal.
func signalGroup(p *os.Process, _ os.Signal) {
	_ = p.Kill() // fails if it has ended
}
