package formation

import (
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// unlistedTime is how long an address still counts as listed after discovery has stopped reporting it. One result may
// be incomplete, as when a file is read while it is being written.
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

// silent reports whether calls to p fail in a way that leaves open whether p is a member of a cluster. Examples are a
// timeout, a name that doesn't resolve and a response in another protocol.
func (f *Formation) silent(p *peer) bool {
	switch {
	case p.live, p.self, p.unanswered(), p.addr == f.cfg.Self.PeerAddr, f.isAlias(p.addr):
		return false
	case p.refusal != nil:
		// The peer has refused the connection. A refusal normally shows whether its sender is in a cluster (see
		// recordRefusal). The exception is a peer that was too busy to identify itself, which counts as silent.
		return p.refusal.From.NodeID == 0 && p.refusal.Code != wire.RefusedCluster
	case p.closed:
		// Nothing listens on the peer's port. The peer may be a member that is restarting, so it counts as silent,
		// unless it was in no cluster when it last responded.
		return p.hello.Stage != wire.Blank && p.hello.Stage != wire.Promised
	}
	return true
}

// isAlias reports whether addr is among the [Config.Aliases] of this node or of a responding peer.
func (f *Formation) isAlias(addr string) bool {
	has := func(o *peer) bool { return o.live && slices.Contains(o.aliases, addr) }
	return slices.Contains(f.cfg.Aliases, addr) || f.findPeer(has) != nil
}

// awaited reports whether p is an unresponsive peer that delays founding in Dynamic mode. Such a peer must have a seed
// address or a discovered address. Addresses listed by live peers count too, as they may have discovered more.
func (f *Formation) awaited(p *peer) bool {
	listsIt := func(o *peer) bool { return o.live && slices.Contains(o.silent, p.addr) }
	return f.silent(p) && (f.listed(p) || f.findPeer(listsIt) != nil)
}

// configured reports whether the address comes from the seeds or from
// discovery. All other addresses were learned from peers.
func (p *peer) configured() bool { return p.seed || p.discovered }

// configuredAddrs returns all addresses from the seeds and from discovery.
func (f *Formation) configuredAddrs() []string {
	var addrs []string
	for p := range f.allPeers() {
		if p.configured() {
			addrs = append(addrs, p.addr)
		}
	}
	return addrs
}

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
