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

// SetDiscovered sets the addresses that all discovery providers list now. They may be
// incomplete, outdated or wrong: the node only sends them a Probe, as it does
// to seeds, and the responses decide what happens. An address is still probed when
// a later call doesn't contain it, but its silence no longer delays the founding.
// Static and Single ignore these addresses, because their founders are configured.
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

// silent reports whether calls to p's address fail, so that a member of a cluster may be there. A timeout, a name that
// doesn't resolve and a response in another protocol prove nothing.
func (f *Formation) silent(p *peer) bool {
	switch {
	case p.live, p.self, p.unanswered(), p.addr == f.cfg.Self.PeerAddr, f.isAlias(p.addr):
		return false
	case p.refusal != nil:
		// A refusal shows who is there, unless that node was too busy to look at this one. See recordRefusal.
		return p.refusal.From.NodeID == 0 && p.refusal.Code != wire.RefusedCluster
	case p.closed:
		// The node there has stopped. That is harmless only if it was seen without a cluster: a member may be restarting.
		return p.hello.Stage != wire.Blank && p.hello.Stage != wire.Promised
	}
	return true
}

// isAlias reports whether addr is among the [Config.Aliases] of this node or of a responding peer.
func (f *Formation) isAlias(addr string) bool {
	has := func(o *peer) bool { return o.live && slices.Contains(o.aliases, addr) }
	return slices.Contains(f.cfg.Aliases, addr) || f.findPeer(has) != nil
}

// awaited reports whether p's address keeps this node from founding a cluster in Dynamic mode: it is silent, and
// this node or a responding peer lists it. The peers count because their discovery may have found more.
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

// makeRoom reports whether another address can be added. If the limit is
// reached, it first removes the address that has been silent for the longest
// and has never responded, because discovery may keep finding new addresses
// while old ones go stale.
func (f *Formation) makeRoom() bool {
	if len(f.peers) < len(f.cfg.Seeds)+maxLearned {
		return true
	}
	oldest := -1
	for i := range f.peers {
		p := &f.peers[i]
		// An address that has ever responded is kept: its Hello may be this node's only knowledge of a cluster.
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
