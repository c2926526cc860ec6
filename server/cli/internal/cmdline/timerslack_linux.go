package cmdline

import (
	"syscall"
	"time"
)

const (
	defaultTimerSlack = 50 * time.Microsecond // of Linux
	timerSlack        = 500 * time.Microsecond
)

// RaiseTimerSlack saves CPU time by letting the kernel delay this process's wakeups by up to timerSlack. It does
// nothing if the operator has set a timer slack, or if the program is built with cgo.
//
// During and after each log sync, the Go runtime polls every few microseconds. Under light load, this polling takes a
// tenth of a member's CPU time. The slack barely affects timers, which the runtime already rounds to milliseconds.
func RaiseTimerSlack() {
	if currentTimerSlack() == defaultTimerSlack {
		// New threads inherit the timer slack. Ignore errors: without the slack, the process just uses more CPU time.
		_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(timerSlack), 0)
	}
}

func currentTimerSlack() time.Duration {
	slack, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
	return time.Duration(slack)
}
