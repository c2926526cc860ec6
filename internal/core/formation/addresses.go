package formation

import "slices"

// AddAddresses adds addresses found by a discovery provider. They may be
// incomplete, outdated or wrong: the node only sends them a Probe, as it does
// to seeds, and the responses decide what happens. An address stays known when
// a later call doesn't contain it. Static and Single ignore these addresses,
// because their founders are configured.
func (f *Formation) AddAddresses(addrs []string) {
	if f.done || f.cfg.Mode == Static || f.cfg.Mode == Single {
		return
	}
	for _, addr := range addrs {
		f.learn(addr)
		if p := f.find(addr); p != nil && !p.seed && !p.discovered {
			p.discovered = true
			p.wait[probeRequest] = min(p.wait[probeRequest], retryTicks)
		}
	}
	f.proceed()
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
