package process

import (
	"syscall"
	"time"
)

const (
	defaultTimerSlack = 50 * time.Microsecond // of Linux
	timerSlack        = 500 * time.Microsecond
)

// RaiseTimerSlack lets the kernel end the sleeps of this process up to timerSlack late. It keeps a slack that the
// operator has chosen, and does nothing in a program that is built with cgo.
//
// During and after each sync of the log, the Go runtime polls with sleeps of a few microseconds. Far below saturation,
// that takes a tenth of a member's CPU time. Timers hardly notice the slack, because the runtime already rounds their
// waits to milliseconds.
func RaiseTimerSlack() {
	if currentTimerSlack() == defaultTimerSlack {
		// New threads inherit the timer slack. Errors are ignored, because they only cost some CPU time.
		_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(timerSlack), 0)
	}
}

func currentTimerSlack() time.Duration {
	slack, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
	return time.Duration(slack)
}
