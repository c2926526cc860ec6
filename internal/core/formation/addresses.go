package formation

import (
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// unlistedTime is how long an address stays listed after discovery stops reporting it. The delay tolerates an
// incomplete discovery result, such as one read from a half-written file.
const unlistedTime = 3 * time.Second

// SetDiscovered sets the addresses that the discovery providers currently list. They may be incomplete, outdated or
// wrong: the node only probes them, as it does seeds, and acts on the responses. An address that a later call omits is
// still probed, but founding no longer waits for its response. The Static and Single modes ignore these addresses,
// because their founders are configured.
func (f *Formation) SetDiscovered(addrs []string) {
	if f.done || f.cfg.Mode == Static || f.cfg.Mode == Single {
		return
	}
	for p := range f.allPeers() {
		p.listedUntil = min(p.listedUntil, f.ticks+f.ticksIn(unlistedTime))
	}
	for _, addr := range addrs {
		f.learn(addr)
		p := f.find(addr)
		if p == nil {
			continue
		}
		if !p.configured() {
			p.wait[probeRequest] = min(p.wait[probeRequest], retryTicks)
		}
		p.discovered, p.listedUntil = true, math.MaxInt
	}
	f.proceed()
}

// ticksIn returns the number of ticks in d, rounded up.
func (f *Formation) ticksIn(d time.Duration) int {
	return (int(d.Milliseconds()) + f.cfg.TickMillis - 1) / f.cfg.TickMillis
}

// listed reports whether p's address is a seed, or discovery lists it.
func (f *Formation) listed(p *peer) bool { return p.seed || f.ticks < p.listedUntil }

// silent reports whether calls to p fail without revealing whether p is in a cluster, as with a timeout, a DNS failure
// or a response in another protocol.
func (f *Formation) silent(p *peer) bool {
	switch {
	case p.live, p.self, p.unanswered(), p.addr == f.cfg.Self.PeerAddr, f.isAlias(p.addr):
		return false
	case p.refusal != nil:
		// A refusal normally reveals whether the peer is in a cluster (see recordRefusal). Treat the peer as silent
		// only if it was too busy to identify itself.
		return p.refusal.From.NodeID == 0 && p.refusal.Code != wire.RefusedCluster
	case p.closed:
		// The peer's port is closed, but it may be a member that is restarting. Rule that out only if its last response
		// showed that it had not joined a cluster.
		return p.hello.Stage != wire.Blank && p.hello.Stage != wire.Promised
	}
	return true
}

// isAlias reports whether addr is among the [Config.Aliases] of this node or of a responding peer.
func (f *Formation) isAlias(addr string) bool {
	has := func(o *peer) bool { return o.live && slices.Contains(o.aliases, addr) }
	return slices.Contains(f.cfg.Aliases, addr) || f.findPeer(has) != nil
}

// awaited reports whether founding in Dynamic mode must wait for p. It must if p is unresponsive, and p's address is a
// seed, was discovered by this node, or was reported by a live peer.
func (f *Formation) awaited(p *peer) bool {
	listsIt := func(o *peer) bool { return o.live && slices.Contains(o.silent, p.addr) }
	return f.silent(p) && (f.listed(p) || f.findPeer(listsIt) != nil)
}

// configured reports whether the address comes from the seeds or from
// discovery. All other addresses were learned from peers.
func (p *peer) configured() bool { return p.seed || p.discovered }

// makeRoom reports whether another address can be added, evicting a stale one if the list is full. Of the addresses
// that have never responded, it evicts the one that has been failing longest.
func (f *Formation) makeRoom() bool {
	if len(f.peers) < len(f.cfg.Seeds)+maxLearned {
		return true
	}
	oldest := -1
	for i := range f.peers {
		p := &f.peers[i]
		// Keep any address that has ever responded: its handshake may be the only evidence that a cluster exists.
		dead := !p.seed && !p.live && !p.hasHello && !p.probing && p.err != ""
		if dead && (oldest < 0 || p.sinceChange > f.peers[oldest].sinceChange) {
			oldest = i
		}
	}
	if oldest < 0 {
		return false
	}
	f.peers = slices.Delete(f.peers, oldest, oldest+1)
	return true
}
