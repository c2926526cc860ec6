package muster

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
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

// ClusterTime returns the time on which most members' clocks agree, for timestamps that are compared across members.
// Unlike [Node.CommandTime], it also corrects a clock that is behind or wrong by seconds, and it needs no quorum.
// The clock of a member that is down counts for three more minutes.
//
// ClusterTime normally uses the comparisons that the node makes in the background. After a start or a jump of the
// clock, it waits for a new comparison for up to half a second, or until ctx ends.
func (n *Node) ClusterTime(ctx context.Context) cluster.Time { return n.node().Clocks.ClusterTime(ctx) }
