package statemachine

import "time"

// Timekeeper is implemented by a [Machine] or [Memory] that keeps a replicated time, the latest timestamp in any
// applied command. Commands should get their timestamps from muster.Node.CommandTime. Node.Why warns if the replicated
// time is ahead of the clock.
type Timekeeper interface {
	// ReplicatedTime returns the latest time carried by any applied command, or the zero time if there is none. It may
	// be called from any goroutine, even during Apply, and must not block.
	ReplicatedTime() time.Time
}
