//go:build !linux

package process

// RaiseTimerSlack does nothing, because only Linux has a timer slack.
func RaiseTimerSlack() {}
