package statemachine

import "time"

// Timekeeper is implemented by a [Machine] or a [Memory] that keeps a replicated time: the latest time that
// one of its commands has carried. Such commands should take their time from Node.CommandTime of package muster.
// Node.Why reports a replicated time that is ahead of the clock.
type Timekeeper interface {
	// ReplicatedTime returns the replicated time, or the zero time if there is none yet. It is called from
	// any goroutine, also during Apply, and must not block.
	ReplicatedTime() time.Time
}
