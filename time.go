package muster

import (
	"context"
	"time"
)

// CommandTime returns the time for a command of a [statemachine.Timekeeper], so that one wrong clock can't move the
// replicated time far ahead. The result may be before the replicated time: the state machine keeps the later one.
//
// While this node's clock is at most a minute ahead of the replicated time, CommandTime only reads the clock.
// Otherwise it compares the clock with those of the other members, which is valid for a few seconds. If the
// clock is more than a minute ahead of the majority, it returns their time. Of two clocks that disagree the earlier
// one counts, unless it is behind the replicated time.
//
// If too few members respond, CommandTime waits for a quorum as [Node.ReadIndex] does. If that fails or ctx ends, it
// returns the replicated time, which is the zero time before the first command.
//
// An only member has nobody to ask. If its clock is about a year or more ahead, it lets the replicated time run on
// until the node has run for ten minutes without a jump of the clock. A clock after the year 2261 is never used.
//
// [Node.Why] reports a clock that is not used.
func (n *Node) CommandTime(ctx context.Context) time.Time { return n.node().Clocks.CommandTime(ctx) }
