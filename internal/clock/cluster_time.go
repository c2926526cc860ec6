package clock

import "time"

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
