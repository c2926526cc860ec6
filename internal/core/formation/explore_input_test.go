package formation

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// input is something that can happen to one node. The highest byte is the kind,
// and the lower bits are its arguments.
type input uint32

const (
	arrives       input = iota << 24 // a record arrives; argument: its number
	blank                            // another node is seen without a cluster; argument: the number of its disk
	silent                           // another node stops responding; argument: its host
	startsAttempt                    // the node starts an attempt; arguments: counter of the ballot and founders, see attemptInput
	restart
	wiped
	moved    // the disk moves to the spare host, and a blank node replaces it
	abandons // an operator abandons the genesis; argument: the existing disks, see abandonInput

	kinds     input = 0x7f << 24
	thenCrash input = 1 << 31 // flag for another input: the node saves its state and crashes before it sends anything
)

// result is the effect of an input on a node.
type result struct {
	to      *nodeState
	moved   *nodeState // new state of the spare host; nil if unchanged
	records []*historyRecord
	no      string // code of a refusal
	lost    bool   // connections close, so that responses in flight to this node are lost
	saved   bool
	bad     string // a violated rule
}

// nothing reports whether the input had no effect, apart from repeated
// messages.
func (r *result) nothing(s *nodeState) bool { return r.to == s && len(r.records) == 0 && r.bad == "" }

// run runs the real code for an input.
func (c *stateCache) run(s *nodeState, in input) *result {
	if in >= thenCrash {
		return c.crash(s, in-thenCrash)
	}
	switch in & kinds {
	case restart:
		return c.restart(s)
	case wiped:
		return &result{to: c.boot(disk{s.host, s.nth + 1}, 0, Durable{}), lost: true}
	case moved:
		return c.move(s)
	case abandons:
		return c.abandon(s, in)
	}
	w, n := s.copy()
	var asked *historyRecord
	var replies []Reply
	switch in & kinds {
	case arrives:
		asked = c.records[in&^kinds]
		c.setVisibleFor(n, asked)
		replies = c.arrive(n, asked)
	case blank:
		d := diskNumber(in)
		n.f.HandleResponse(c.hosts[d.host], c.blankHello(d), c.blankProbe())
	case silent:
		n.f.HandleFailure(c.hosts[in&^kinds], nil, "timed out")
	case startsAttempt:
		c.attempt(n, in)
	}
	if n.f != nil {
		replies = append(replies, w.drain(n)...)
	}
	r := c.outcome(s, w, n)
	for _, y := range replies {
		c.reply(r, s, asked, y.Response)
	}
	if r.no != "" && !r.saved {
		r.to = s // even if the visible nodes that the input needs end an attempt
	}
	return r
}

// diskNumber decodes the number of a disk.
func diskNumber(in input) disk { return disk{int(in & 7), int(in >> 3 & 0x3f)} }

func numberOf(d disk) input { return input(d.host | d.nth<<3) }

func (c *stateCache) blankProbe() wire.Response {
	return wire.Response{Probe: &wire.ProbeReply{Known: c.hosts}}
}

// visibleDisks lists the nodes that a node sees as possible founders at the
// moment of an attempt or a promise: for each host in the mask, which of its
// disks. The node sees no others, and they all see each other, which allows it
// as much as possible.
type visibleDisks struct {
	hosts uint8 // one bit per host
	nth   [maxHosts]uint8
}

// attemptInput returns the input that starts an attempt while the node sees
// these disks.
func attemptInput(counter int, o visibleDisks) input {
	in := startsAttempt | input(counter) | input(o.hosts)<<4
	for i, k := range o.nth {
		in |= input(k) << (10 + 2*i)
	}
	return in
}

func (in input) visibleDisks() visibleDisks {
	o := visibleDisks{hosts: uint8(in >> 4 & 0x3f)}
	for i := range o.nth {
		o.nth[i] = uint8(in >> (10 + 2*i) & 3)
	}
	return o
}

// visibleDisksOf returns the disks of the given founders.
func (c *stateCache) visibleDisksOf(founders []wire.Identity) visibleDisks {
	var o visibleDisks
	for _, i := range founders {
		d := c.diskOf(i.Incarnation)
		o.hosts |= 1 << d.host
		o.nth[d.host] = uint8(d.nth)
	}
	return o
}

// setVisible makes a node see exactly these disks. What it knows of members
// stays the same. Unless the scope says otherwise, a node with dynamic founding
// lists only the addresses that it reaches, so that it may found without the others.
func (c *stateCache) setVisible(n *node, o visibleDisks) {
	var all []cluster.Incarnation
	for h := range c.hosts {
		if o.hosts&(1<<h) != 0 {
			all = append(all, c.incarnation(disk{h, int(o.nth[h])}))
		}
	}
	all = append(all, n.cfg.Self.Incarnation)
	for i := range n.f.peers {
		p := &n.f.peers[i]
		h := slices.Index(c.hosts, p.addr)
		switch {
		case p.self || p.inCluster(n.cfg.Cluster):
		case o.hosts&(1<<h) == 0:
			*p = peer{addr: p.addr, seed: p.seed && (n.cfg.Mode != Dynamic || c.listed), err: "timed out"}
		default:
			*p = peer{addr: p.addr, seed: p.seed, live: true, hasHello: true, probed: true, sees: all,
				hello: c.blankHello(disk{h, int(o.nth[h])})}
		}
	}
	n.f.visibleChanged()
}

// attempt makes a node start an attempt.
func (c *stateCache) attempt(n *node, in input) {
	c.setVisible(n, in.visibleDisks())
	n.f.attempt, n.f.idleTicks, n.f.highest = nil, 1<<20, uint64(in&15)-1
	n.f.proceed()
}

// setVisibleFor sets the visible disks on which the effect of a message
// depends, for nodes with dynamic founding: the founders of the node's own
// attempt, or those in a Prepare.
func (c *stateCache) setVisibleFor(n *node, m *historyRecord) {
	switch {
	case n.f == nil || n.cfg.Mode != Dynamic:
	case m.msg.req != nil && m.msg.req.Prepare != nil:
		c.setVisible(n, c.visibleDisksOf(m.msg.req.Prepare.Founders))
	case n.f.attempt != nil:
		c.setVisible(n, c.visibleDisksOf(identities(n.f.attempt.founders)))
	}
}

// arrive delivers a record to a node.
func (c *stateCache) arrive(n *node, m *historyRecord) []Reply {
	switch {
	case m.kind != isRequest:
		n.f.HandleResponse(m.msg.from, m.msg.hello, *m.msg.resp)
	case n.f != nil:
		n.f.HandleRequest(1, m.msg.hello, *m.msg.req)
	case m.msg.req.Join != nil:
		return []Reply{{Response: c.admit(n, m.msg.req.Join.Self)}}
	default:
		return []Reply{{Response: RespondAsMember(n.disk, replicated.Membership{}, *m.msg.req)}}
	}
	return nil
}

// admit returns the response of a leader that adds a node. The explorer checks
// whether the cluster can have a leader.
func (c *stateCache) admit(n *node, who wire.Identity) wire.Response {
	c.mu.Lock()
	f := c.clusters[n.disk.ClusterID]
	c.mu.Unlock()
	m := f.genesis.Membership(f.id)
	if _, ok := m.Member(who.NodeID); !ok {
		m.Put(who.Member(cluster.Learner))
	}
	return wire.Response{Join: &wire.JoinReply{Status: wire.JoinDone, Membership: &m}}
}

// restart is a crash without a save. It may also lose messages that were sent
// before.
func (c *stateCache) restart(s *nodeState) *result {
	nonce := s.nonce
	if s.nonceUsed {
		nonce++
	}
	return &result{to: c.boot(s.disk, nonce, s.n.disk), lost: true}
}

// crash applies an input and then crashes the node after its save.
func (c *stateCache) crash(s *nodeState, in input) *result {
	r := c.result(s, in)
	after := c.restart(r.to)
	after.bad = r.bad
	for _, n := range r.records {
		if n.kind == isFact || n.kind == isMemberHello {
			after.records = append(after.records, n)
		}
	}
	return after
}
