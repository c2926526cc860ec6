// Package clocks compares a node's wall clock with those of the other members. It reports the clocks that differ, and
// chooses the time of a command so that one wrong clock can't move the replicated time far ahead.
package clocks

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// Raft needs no synchronized clocks, but certificates and everybody who compares logs do. So a
// clock that differs from this node's is reported. For the time of commands, see CommandTime.
const (
	clockInterval = 5 * time.Second        // time between two comparisons, each with the next peer
	clockSkew     = 500 * time.Millisecond // smallest difference that is reported
	clockExpiry   = 3 * time.Minute        // how long a comparison is valid
)

// Monitor compares the clocks on behalf of one node. Any goroutine may use it.
type Monitor struct {
	Live      *live.State
	Cluster   Cluster
	Transport Transport
	Clock     clock.Clock  // this node's wall clock
	Machine   Machine      // nil if the state machine keeps no time
	Go        func(func()) // like Live.Go, but also for goroutines of the program

	unused   atomic.Pointer[event.Reason] // why the last CommandTime did not use this node's clock, or nil
	caughtUp atomic.Bool                  // the membership has been up to date since the start

	skewMu sync.Mutex
	skews  map[cluster.NodeID]skew // the last comparison with each peer

	mu       sync.Mutex
	poll     *clockPoll    // the last one, or nil
	last     clock.Reading // of this node's clock
	jumped   time.Time     // when this node's clock has last jumped, or the node has started
	fallback clock.Reading // replaces this node's clock while a jump is delayed
}

// Cluster reaches the leader of the node's cluster.
type Cluster interface {
	ReadIndex(context.Context) (uint64, error)
}

// Transport is the part of the node's transport that this package uses.
type Transport interface {
	Call(ctx context.Context, addr string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error)
	Peers() []transport.PeerStatus
}

// Machine is a state machine that keeps a time; see statemachine.Timekeeper.
type Machine interface {
	ReplicatedTime() time.Time
}

// Start starts the goroutine that compares the clocks until the node stops.
func (c *Monitor) Start() {
	c.watchClock()
	c.Live.Go(c.compareClocks)
}

// skew is how much a peer's clock is ahead of this node's: a range with a lower and an
// upper bound. The exact value is unknown, because the peer read its clock at some
// time between the request and the response.
type skew struct {
	least, most time.Duration
	at          time.Time
}

// Ahead returns how much a peer's clock is ahead of this node's. It returns 0 unless a recent
// comparison shows that the clocks certainly differ by more than clockSkew.
func (c *Monitor) Ahead(id cluster.NodeID) time.Duration {
	c.skewMu.Lock()
	defer c.skewMu.Unlock()
	if s := c.skews[id]; time.Since(s.at) < clockExpiry && (s.least > clockSkew || s.most < -clockSkew) {
		return s.least/2 + s.most/2 // the sum may overflow
	}
	return 0
}

// compareClocks compares this node's clock with that of one peer after another, until the node
// ends.
func (c *Monitor) compareClocks() {
	ticker := time.NewTicker(clockInterval)
	defer ticker.Stop()
	for turn := 0; ; turn++ {
		select {
		case <-c.Live.Context().Done():
			return
		case <-ticker.C:
		}
		c.watchClock()
		if c.unused.Load() != nil {
			c.tryCommandTime(c.Live.Context()) // so that the reason ends without a command
		}
		if peers := c.Transport.Peers(); len(peers) > 0 {
			c.compareClock(peers[turn%len(peers)])
		}
	}
}

func (c *Monitor) compareClock(p transport.PeerStatus) {
	if !p.Connected {
		return
	}
	ctx, cancel := context.WithTimeout(c.Live.Context(), member.CallTimeout)
	defer cancel()
	r := c.read(ctx, p.Addr, p.ID)
	if r.Wall.IsZero() || r.Wall.UnixMilli() == 0 {
		return
	}
	own := c.wallTime()
	c.skewMu.Lock()
	defer c.skewMu.Unlock()
	if c.skews == nil {
		c.skews = map[cluster.NodeID]skew{}
	}
	// The peer has rounded its time down to a millisecond.
	c.skews[p.ID] = skew{least: r.Wall.Sub(own), most: r.Wall.Add(r.Took + time.Millisecond).Sub(own), at: r.At}
}

// read reads the clock of a member, which may be this one.
func (c *Monitor) read(ctx context.Context, addr string, id cluster.NodeID) clock.Reading {
	return clock.Read(func() (time.Time, error) {
		if id == c.Live.Self {
			return c.wallTime(), nil
		}
		_, hello, err := c.Transport.Call(ctx, addr, id, wire.Request{Probe: &wire.Probe{}})
		return time.UnixMilli(hello.Now), err
	})
}
