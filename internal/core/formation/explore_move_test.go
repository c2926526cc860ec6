package formation

// The number of a disk at the spare host says where the disk came from. Number
// 0 means that the spare host has no disk and runs nothing.

// vacant returns the state of the spare host before a disk is moved to it.
func (c *stateCache) vacant() *nodeState {
	return c.state(nodeState{disk: disk{c.spare, 0}, n: &node{host: c.hosts[c.spare], cfg: c.cfg[c.spare]}})
}

func (c *stateCache) isVacant(s *nodeState) bool { return s.host == c.spare && s.nth == 0 }

// diskAtSpare returns the number of a disk after its move to the spare host.
func (c *stateCache) diskAtSpare(d disk) disk { return disk{c.spare, 1 + d.host + d.nth<<3} }

// origin returns the number of a disk before its move.
func (c *stateCache) origin(d disk) disk {
	if d.host != c.spare || d.nth == 0 {
		return d
	}
	return disk{(d.nth - 1) & 7, (d.nth - 1) >> 3}
}

// diskOfRecord returns the disk of the member in a Hello.
func (c *stateCache) diskOfRecord(n *historyRecord) disk { return c.origin(disk{n.from, n.disk}) }

// move starts a node's disk at the spare host and a blank disk in its place.
func (c *stateCache) move(s *nodeState) *result {
	r := &result{to: c.boot(disk{s.host, s.nth + 1}, 0, Durable{}), lost: true}
	r.moved = c.boot(c.diskAtSpare(s.disk), s.nonce+1, s.n.disk)
	if r.moved.n.member() {
		r.records = c.sights(r.moved.disk, r.moved.n)
	}
	return r
}

// movedIsIn is a flag for an abandon input: the moved node is in a cluster.
const movedIsIn input = 1 << 18

// abandonInput returns the input of an operator who knows all existing disks:
// the current disk of each host, and the one at the spare host.
func (c *stateCache) abandonInput(nodes []*nodeState) input {
	in := abandons
	for h, s := range nodes {
		switch h {
		case c.spare:
			in |= input(s.nth) << 12
			if s.n.member() {
				in |= movedIsIn
			}
		default:
			in |= input(s.nth) << (2 * h)
		}
	}
	return in
}

// abandon makes an operator abandon the genesis that a node has accepted. The
// operator names every founder whose disk is gone. The others respond, the
// moved one at its new address. If that one is in a cluster, nothing is
// abandoned: a node that sees it becomes a founder or refuses, and a node that
// doesn't see it refuses because the founder is not named.
func (c *stateCache) abandon(s *nodeState, in input) *result {
	w, n := s.copy()
	away := c.origin(disk{c.spare, int(in >> 12 & 0x3f)})
	var gone []string
	for _, x := range n.f.affectedFounders() {
		d := c.diskOf(x.Incarnation)
		if d == s.disk {
			continue
		}
		switch here := int(in>>(2*d.host)&3) == d.nth; {
		case here:
			c.showAt(n, d, d)
		case d == away && in&movedIsIn != 0:
			return &result{to: s}
		case d == away:
			c.showAt(n, c.diskAtSpare(d), d)
		default:
			gone = append(gone, x.Incarnation.String())
			c.silence(n, d.host)
		}
	}
	if err := n.f.Abandon(gone); err != nil {
		return &result{to: s}
	}
	w.drain(n)
	return c.outcome(s, w, n)
}

// showAt makes a node see a disk at its current host and nobody at its previous
// one.
func (c *stateCache) showAt(n *node, at, was disk) {
	if at.host != was.host {
		c.silence(n, was.host)
	}
	if p := n.f.find(c.hosts[at.host]); p != nil && !p.inCluster(n.cfg.Cluster) {
		*p = peer{addr: p.addr, seed: p.seed, live: true, hasHello: true, hello: c.blankHello(at)}
	}
}

// silence makes a host stop responding, unless another disk was seen there.
func (c *stateCache) silence(n *node, host int) {
	if p := n.f.find(c.hosts[host]); p != nil && !p.inCluster(n.cfg.Cluster) && !p.live {
		*p = peer{addr: p.addr, seed: p.seed, err: "timed out"}
	}
}
