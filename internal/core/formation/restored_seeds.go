package formation

import "slices"

// RestoreSeeds returns the addresses of the nodes that a restored founder expects in its cluster: the seeds, and the
// addresses that the nodes at the seeds or from discovery advertise. The empty nodes among them need no approval to join,
// just as the founders of a new cluster need none.
func (f *Formation) RestoreSeeds() []string {
	addrs := slices.Clone(f.cfg.Seeds)
	if len(addrs) == 0 {
		addrs = []string{f.cfg.Self.PeerAddr}
	}
	found := f.eligible()
	// If Config.Expect counts the nodes and more have responded, some of them are strangers.
	counted := len(found) < f.cfg.Expect
	for _, p := range found {
		addr := p.hello.Self.PeerAddr
		if (p.seed || counted || p.discovered && f.cfg.Expect == 0) && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
