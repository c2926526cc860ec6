//go:build !unix

package lock

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// Notify relays the signals that would end this process to c.
func Notify(c chan<- os.Signal) { signal.Notify(c, os.Interrupt, syscall.SIGTERM) }

func isolate(*exec.Cmd) {}

// signalGroup kills p, because this system has no other signals.
func signalGroup(p *os.Process, _ os.Signal) {
	_ = p.Kill() // fails if it has ended
}
