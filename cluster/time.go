package cluster

import "time"

// Time is the current time, with the result of comparing the members' clocks.
type Time struct {
	Now time.Time
	// Confirmed reports that at least two clocks, and most of those that could be read, are within a second of Now.
	Confirmed bool
	// Dissent is how far a disagreeing clock, which may be the correct one, is ahead of Now. That clock is another
	// member's, or this node's own before a recent jump. Dissent is 0 if Now is confirmed, or if no other clock is
	// known.
	Dissent time.Duration
}
