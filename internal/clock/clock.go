// Package clock provides a member's wall clock, which a test can set to a wrong time.
//
// The wall clock is for times that leave the process or come from outside: the time stamps of commands,
// backups and audit records, and the validity of certificates and tokens. Durations and deadlines use
// package time, so that they stay right when the wall clock jumps. The two kinds must not be compared.
package clock

import "time"

// Clock returns the wall time. A nil Clock is the clock of the operating system.
type Clock func() time.Time

// Now returns the wall time.
func (c Clock) Now() time.Time {
	if c == nil {
		return time.Now()
	}
	return c()
}

// Reading pairs the time of a wall clock with the moment, on this process's monotonic clock, at which it was read.
type Reading struct {
	Wall, At time.Time
	Took     time.Duration // the clock may have shown Wall up to this long before At
}

// Now estimates the current time of the clock that was read, by adding the time that has passed since. The result is a
// lower bound, unless that clock has jumped. A zero Reading returns the zero time.
func (r Reading) Now() time.Time {
	if r.Wall.IsZero() {
		return r.Wall
	}
	return r.Wall.Add(time.Since(r.At))
}
