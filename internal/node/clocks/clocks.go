// Package clocks compares a node's wall clock with those of the other members. It reports the clocks that differ, finds
// the time on which most agree, and keeps one wrong clock from moving the replicated time far ahead.
package clocks

import (
	"context"
	"maps"
	"slices"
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
	"github.com/musterhq/muster/statemachine"
)

// Settings for comparing the members' clocks. Raft needs no synchronized clocks, but certificates and log timestamps
// do, so a clock that differs from this node's is reported. For the time of commands, see CommandTime.
const (
	clockInterval = 5 * time.Second        // time between two comparisons, each with the next peer
	clockSkew     = 500 * time.Millisecond // smallest difference that is reported
	clockExpiry   = 3 * time.Minute        // how long a comparison is valid
)

// Monitor compares this node's wall clock with those of the other members. It is safe for concurrent use.
type Monitor struct {
	Live      *live.State
	Cluster   Cluster
	Transport Transport
	Clock     clock.Clock             // this node's wall clock
	Machine   statemachine.Timekeeper // nil if the state machine keeps no time
	Go        func(func())            // like Live.Go, but also for goroutines of the program

	unused   atomic.Pointer[event.Reason] // why the last CommandTime did not use this node's clock, or nil
	caughtUp atomic.Bool                  // the membership has been up to date since the start

	mu       sync.Mutex
	skews    map[cluster.NodeID]skew // the last comparison with each peer
	poll     *clockPoll              // the last one, or nil
	last     clock.Reading           // of this node's clock
	jumped   time.Time               // when this node's clock has last jumped, or the node has started
	steady   clock.Reading           // the last time that was confirmed, or that followed no jump
	fallback clock.Reading           // replaces this node's clock while a jump is delayed
}

// Cluster has the node's methods that send requests to the cluster's leader.
type Cluster interface {
	ReadIndex(context.Context) (uint64, error)
}

// Transport is the part of the node's transport that this package uses.
type Transport interface {
	Call(ctx context.Context, addr string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error)
	Peers() []transport.PeerStatus
}

// Start starts the goroutine that compares the clocks until the node stops.
func (c *Monitor) Start() {
	c.vote()
	c.Live.Go(c.compareClocks)
}

// skew is how much a peer's clock is ahead of this node's: a range with a lower and an
// upper bound. The exact value is unknown, because the peer read its clock at some
// time between the request and the response.
type skew struct {
	least, most time.Duration
	clock.Reading
}

// Ahead returns how much a peer's clock is ahead of this node's. It returns 0 unless a recent
// comparison shows that the clocks certainly differ by more than clockSkew.
func (c *Monitor) Ahead(id cluster.NodeID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.skews[id]; time.Since(s.At) < clockExpiry && (s.least > clockSkew || s.most < -clockSkew) {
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
		c.vote()
		if c.unused.Load() != nil {
			c.tryCommandTime(c.Live.Context()) // so that the reason ends without a command
		}
		peers := c.Transport.Peers()
		c.forgetAbsent(peers)
		if len(peers) > 0 {
			c.compareClock(peers[turn%len(peers)])
		}
	}
}

// forgetAbsent drops the clock readings of removed members, and the expired readings of members that are down. An
// expired reading of a connected peer is kept, because it may be impossible to renew: if this node's clock is far off,
// certificates seem invalid and new connections fail.
func (c *Monitor) forgetAbsent(peers []transport.PeerStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.skews, func(id cluster.NodeID, s skew) bool {
		i := slices.IndexFunc(peers, func(p transport.PeerStatus) bool { return p.ID == id })
		return i < 0 || !peers[i].Connected && time.Since(s.At) > clockExpiry
	})
}

func (c *Monitor) compareClock(p transport.PeerStatus) {
	if p.Connected {
		ctx, cancel := context.WithTimeout(c.Live.Context(), member.CallTimeout)
		defer cancel()
		c.read(ctx, p.Addr, p.ID)
	}
}

// read reads the clock of a member, which may be this one. For a peer, it also records the clock skew.
func (c *Monitor) read(ctx context.Context, addr string, id cluster.NodeID) clock.Reading {
	if id == c.Live.Self {
		return clock.Reading{Wall: c.wallTime(), At: time.Now()}
	}
	began := time.Now()
	_, hello, err := c.Transport.Call(ctx, addr, id, wire.Request{Probe: &wire.Probe{}})
	if err != nil {
		return clock.Reading{}
	}
	r := clock.Reading{Wall: time.UnixMilli(hello.Now), At: time.Now(), Took: time.Since(began)}
	if r.Wall.IsZero() || hello.Now == 0 {
		return r
	}
	own := c.wallTime()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.skews == nil {
		c.skews = map[cluster.NodeID]skew{}
	}
	if old := c.skews[id]; old.Now().After(r.Wall) && old.Now().Add(old.Took).Before(r.Wall.Add(r.Took)) {
		r.Wall, r.Took = old.Now(), old.Took // the previous reading is more exact, and still fits
	}
	// The peer has rounded its time down to a millisecond.
	c.skews[id] = skew{least: r.Wall.Sub(own), most: r.Wall.Add(r.Took + time.Millisecond).Sub(own), Reading: r}
	return r
}
