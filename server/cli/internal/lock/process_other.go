//go:build !unix

package lock

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// Notify relays termination signals to c.
func Notify(c chan<- os.Signal) { signal.Notify(c, os.Interrupt, syscall.SIGTERM) }

func isolate(*exec.Cmd) {}

// signalGroup always kills p, because this platform can't send any other signal.
func signalGroup(p *os.Process, _ os.Signal) {
	_ = p.Kill() // fails if it has ended
}
