package cmdline

import (
	"syscall"
	"testing"
	"time"
)

func TestOnlyTheDefaultTimerSlackIsRaised(t *testing.T) {
	for before, want := range map[time.Duration]time.Duration{defaultTimerSlack: timerSlack, time.Microsecond: time.Microsecond} {
		if _, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(before), 0); errno != 0 {
			t.Skip("the slack can't be set:", errno)
		}
		RaiseTimerSlack()
		if got := currentTimerSlack(); got != want {
			t.Errorf("a slack of %v has become %v, want %v", before, got, want)
		}
	}
}
