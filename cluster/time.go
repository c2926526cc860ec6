package cluster

import "time"

// Time is the current time, with the result of comparing the members' clocks.
type Time struct {
	Now time.Time
	// Confirmed is true if a majority of the clocks that were read, and at least two, are within a second of Now.
	Confirmed bool
	// Dissent is how far Now may be off when clocks disagree: it is the time of a disagreeing clock minus Now. That
	// clock is another member's, or this node's own before a recent jump. Dissent is 0 if Confirmed is set, or if no
	// other clock is known.
	Dissent time.Duration
}
