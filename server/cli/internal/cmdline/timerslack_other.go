//go:build !linux

package cmdline

// RaiseTimerSlack does nothing, because only Linux has a timer slack.
func RaiseTimerSlack() {}
