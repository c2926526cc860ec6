package muster

import (
	"context"
	"time"
)

// CommandTime returns the timestamp to put in a command for a [statemachine.Timekeeper]. It keeps a single wrong clock
// from moving the replicated time far ahead. The result may be earlier than the replicated time, in which case the
// state machine keeps its time.
//
// If the local clock is at most a minute ahead of the replicated time, CommandTime simply returns the local time.
// Otherwise it polls the other members' clocks, and caches the readings for a few seconds. If the local clock is more
// than a minute ahead of the majority, CommandTime returns the majority's time. In a tie, the earlier clock wins,
// unless it is behind the replicated time.
//
// If too few members respond, CommandTime waits for a quorum as [Node.ReadIndex] does. If that fails or ctx ends, it
// returns the replicated time, which is the zero time before the first command.
//
// A single-member cluster has no other clock to compare with. There, a clock that is about a year or more ahead is
// ignored until the node has run for ten minutes without a clock jump. Meanwhile the replicated time advances at its
// normal rate. A time after the year 2261 is never used.
//
// [Node.Why] reports when the local clock is being ignored.
func (n *Node) CommandTime(ctx context.Context) time.Time { return n.node().Clocks.CommandTime(ctx) }
