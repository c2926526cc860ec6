package node

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/node/live"
)

// stopwatch measures how long an operation has been running. Any goroutine may read it.
type stopwatch struct{ began atomic.Pointer[time.Time] }

func (s *stopwatch) start() { s.began.Store(new(time.Now())) }

func (s *stopwatch) stop() { s.began.Store(nil) }

// elapsed returns the time since start, or 0 if the stopwatch is stopped.
func (s *stopwatch) elapsed() time.Duration {
	if began := s.began.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// errCutOff is returned for requests that this member can't complete because its disk hangs or is
// full. Nothing was sent to the leader.
var errCutOff = fmt.Errorf("%w that this member can follow: it can't write to its disk", live.ErrNotLeader)

// stallLimit returns the time after which a write counts as stalled.
func (n *Node) stallLimit() time.Duration { return replica.StallLimit(n.live.ElectionTimeout) }

// loopStalled returns how long the event loop has been stalled, or 0 if it is not. A hung disk can stall it, because it
// reads old log entries, and saves the node's state on joining or leaving a cluster.
func (n *Node) loopStalled() time.Duration {
	if d := n.ticked.elapsed(); d >= n.stallLimit() && n.ctx.Err() == nil {
		return d
	}
	return 0
}
