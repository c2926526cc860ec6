//go:build !linux

package servecmd

// raiseTimerSlack does nothing, because only Linux has a timer slack.
func raiseTimerSlack() {}
