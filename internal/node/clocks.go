package node

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

// Raft needs no synchronized clocks, but certificates and everybody who compares logs do. So a
// clock that differs from this node's is reported. For the time of commands, see CommandTime.
const (
	clockInterval = 5 * time.Second        // time between two comparisons, each with the next peer
	clockSkew     = 500 * time.Millisecond // smallest difference that is reported
	clockExpiry   = 3 * time.Minute        // how long a comparison is valid
)

// clocks holds the last comparison with the clock of each peer.
type clocks struct {
	mu   sync.Mutex
	last map[cluster.NodeID]skew
}

// skew is how much a peer's clock is ahead of this node's: a range with a lower and an
// upper bound. The exact value is unknown, because the peer read its clock at some
// time between the request and the response.
type skew struct {
	least, most time.Duration
	at          time.Time
}

// ahead returns how much a peer's clock is ahead of this node's. It returns 0 unless a recent
// comparison shows that the clocks certainly differ by more than clockSkew.
func (c *clocks) ahead(id cluster.NodeID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.last[id]; time.Since(s.at) < clockExpiry && (s.least > clockSkew || s.most < -clockSkew) {
		return s.least/2 + s.most/2 // the sum may overflow
	}
	return 0
}

// compareClocks compares this node's clock with that of one peer after another, until the node
// ends.
func (n *Node) compareClocks() {
	ticker := time.NewTicker(clockInterval)
	defer ticker.Stop()
	for turn := 0; ; turn++ {
		select {
		case <-n.ctx.Done():
			return
		case <-ticker.C:
		}
		n.watchClock()
		if n.commandClock.unused.Load() != nil {
			n.tryCommandTime(n.ctx) // so that the reason ends without a command
		}
		if peers := n.tr.Peers(); len(peers) > 0 {
			n.compareClock(peers[turn%len(peers)])
		}
	}
}

func (n *Node) compareClock(p transport.PeerStatus) {
	if !p.Connected {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, member.CallTimeout)
	defer cancel()
	asked := n.cfg.Clock.Now()
	_, hello, err := n.tr.Call(ctx, p.Addr, p.ID, wire.Request{Probe: &wire.Probe{}})
	answered := n.cfg.Clock.Now()
	if err != nil || hello.Now == 0 {
		return
	}
	there := time.UnixMilli(hello.Now)
	c := &n.clocks
	c.mu.Lock()
	defer c.mu.Unlock()
	// The peer has rounded its time down to a millisecond.
	c.last[p.ID] = skew{least: there.Sub(answered), most: there.Add(time.Millisecond).Sub(asked), at: time.Now()}
}
