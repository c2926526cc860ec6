package formation

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// disk identifies one of the disks that a host has had.
type disk struct{ host, nth int }

// nodeState is the state of a node: its disk and, unless it is a member, its
// Formation after normalise. Equal states are stored once.
type nodeState struct {
	id   uint32
	hash uint64
	disk
	n *node // never modified

	nonce     int  // index of the nonce of the current start
	nonceUsed bool // a genesis was created with that nonce

	memberOf        *foundedCluster   // the cluster of which the node is a member
	seenMembers     uint8             // hosts that it has seen as members, one bit each
	seesTwoClusters bool              // the node sees two clusters
	base            *nodeState        // the same state before the node received any response of this round
	results         map[input]*result // guarded by stateCache.mu
}

// boot starts a node from its disk. The node knows all addresses, including its
// own, at once, because before that it could only do less.
func (c *stateCache) boot(d disk, nonce int, dur Durable) *nodeState {
	n := &node{host: c.hosts[d.host], disk: dur, up: true, boot: 1, cfg: c.cfg[d.host]}
	n.cfg.Self = c.identity(d)
	n.cfg.Nonce = nonceOf(d, nonce)
	if !n.member() {
		n.f = New(n.cfg, n.disk)
		for _, addr := range c.hosts {
			n.f.learn(addr)
		}
		n.f.HandleFailure(n.host, &wire.Refusal{Code: wire.RefusedSelf}, "")
		n.f.Effects()
	}
	return c.intern(nodeState{disk: d, n: n, nonce: nonce})
}

// nonceOf returns one of the nonces of a disk. If the previous start created no
// genesis, the next one uses the same nonce, because no other node has seen it.
func nonceOf(d disk, nonce int) []byte { return fmt.Appendf(nil, "%d/%d/%d", d.host, d.nth, nonce) }

// normalise removes everything from a Formation that only determines when it
// acts, because in the explorer a node may act at any time. It also removes
// what the node knows of nodes without a cluster. The node gets that again when
// it needs it.
//
// This gives the node more possibilities, never fewer. No delay is pending, and
// every request may be repeated. An attempt that was given up after a refusal
// or because a founder was silent continues (nobody has to respond to it). A
// new attempt may start at once with any ballot above the promised one.
func normalise(n *node) {
	f := n.f
	f.idleTicks, f.otherAttempt, f.preempted, f.blocked = 0, true, 0, nil
	f.ticks, f.reported, f.out, f.dirty, f.lastVisible = 1<<20, "", Effects{}, false, nil
	f.highest = f.d.Promised.Counter
	f.joinWait, f.joinAddr, f.joinInFlight = 0, "", false
	if _, ok := f.joinTarget(); !ok {
		f.joinCluster = cluster.ClusterID{}
	}
	for i := range f.peers {
		p := &f.peers[i]
		kept := peer{addr: p.addr, seed: slices.Contains(f.cfg.Seeds, p.addr), self: p.self}
		if p.inCluster(f.cfg.Cluster) {
			kept.live, kept.hasHello, kept.hello = p.live, p.hasHello, p.hello
			kept.probed, kept.genesis, kept.namesSelf = p.probed, p.genesis, p.namesSelf
		}
		*p = kept
	}
}

// forgetResponses removes the responses that the current attempt has received
// in this round. They can be delivered again.
func forgetResponses(f *Formation) {
	t := f.attempt
	if t == nil {
		return
	}
	for i, x := range t.founders {
		t.answered[i] = x.id.Incarnation == f.cfg.Self.Incarnation
	}
	t.highest, t.highestGenesis, t.reported = wire.Ballot{}, nil, nil
	if t.genesis == nil && f.d.Genesis != nil {
		t.highest, t.highestGenesis, t.reported = f.d.Accepted, f.d.Genesis, [][]byte{f.d.Genesis}
	}
}

// intern returns the stored state that equals s. It first normalises s, unless
// the node is a member. If an attempt has received responses, the state also
// gets a base.
func (c *stateCache) intern(s nodeState) *nodeState {
	if s.n.f == nil {
		return c.state(s)
	}
	normalise(s.n)
	if s.n.f.attempt == nil {
		return c.state(s)
	}
	b := s
	n := *s.n
	n.f = s.n.f.Clone()
	forgetResponses(n.f)
	b.n = &n
	base := c.state(b)
	if s.n.f.Fingerprint() == n.f.Fingerprint() {
		return base
	}
	s.base = base
	return c.state(s)
}

// updateSeen sets the fields that say what the node sees.
func (s *nodeState) updateSeen(hosts []string) {
	if s.n.f == nil {
		return
	}
	for i, h := range hosts {
		if p := s.n.f.find(h); p != nil && p.inCluster(s.n.cfg.Cluster) {
			s.seenMembers |= 1 << i
		}
	}
	s.seesTwoClusters = len(s.n.f.clusters()) > 1
}

// incarnation returns the incarnation of a disk. Those of one host increase or
// decrease, depending on the scope, because their order decides between
// ballots.
func (c *stateCache) incarnation(d disk) cluster.Incarnation {
	d = c.origin(d)
	k := d.nth
	if c.falling {
		k = 7 - k
	}
	return incarnation(byte(1 + d.host + k*16))
}

func (c *stateCache) diskOf(i cluster.Incarnation) disk {
	for h := range c.hosts {
		for k := range 8 {
			if d := (disk{h, k}); h != c.spare && c.incarnation(d) == i {
				return d
			}
		}
	}
	panic("an incarnation of nobody: " + i.String())
}

// identity returns the identity of the node with this disk.
func (c *stateCache) identity(d disk) wire.Identity {
	i := c.cfg[d.host].Self
	i.Name = c.hosts[c.origin(d).host]
	i.Incarnation = c.incarnation(d)
	i.NodeID = i.Incarnation.NodeID()
	return i
}

// blankHello returns the Hello of a node that is in no cluster.
func (c *stateCache) blankHello(d disk) wire.Hello {
	n := node{cfg: c.cfg[d.host]}
	n.cfg.Self = c.identity(d)
	return n.hello()
}

// copy returns a copy of the node in a world of its own. The copy may be
// modified.
func (s *nodeState) copy() (*world, *node) {
	n := *s.n
	if n.f != nil {
		n.f = n.f.Clone()
	}
	w := newWorld()
	w.nodes = []*node{&n}
	return w, &n
}
