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

// ClusterTime is the current time, with the result of comparing the members' clocks.
type ClusterTime struct {
	Now time.Time
	// Confirmed is true if a majority of the clocks that were read, and at least two, are within a second of Now.
	Confirmed bool
	// Dissent is the offset from Now of a clock that disagrees with it, and is positive if that clock is ahead. The
	// clock is either another member's, or this node's own before a recent jump. Dissent is 0 if Confirmed is set or no
	// other clock is known.
	Dissent time.Duration
}
