package sim

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/server/internal/service/lessor"
)

// This file injects faults that make a running leader look crashed. It also checks the invariant for early elections,
// which begin before the election timeout.

// reject resets the connections from one node to another, and refuses new ones for the time d.
func (x *network) reject(from, to *node, d instant) {
	pair := [2]string{from.host, to.host}
	x.rejectedUntil[pair] = max(x.rejectedUntil[pair], x.w.now+d)
	if !from.up() {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(from.proc.links)) {
		if l := from.proc.links[id]; l.far != nil && l.far.node == to {
			l.disconnect(wire.PeerHungUp)
		}
	}
}

// refuses reports whether an attempt of p to connect to addr is refused.
func (x *network) refuses(p *process, addr string) bool {
	host := p.node.host
	if x.blocked[[2]string{host, addr}] || !x.passes(host, addr) || !x.passes(addr, host) {
		return false
	}
	return x.rejects(host, addr) ||
		slices.ContainsFunc(x.w.nodes, func(n *node) bool { return n.host == addr && !n.up() && !n.poweredOff })
}

// rejects reports whether a fault refuses the connections from one host to another.
func (x *network) rejects(from, to string) bool {
	return x.rejectedUntil[[2]string{from, to}] > x.w.now
}

// restartProxy simulates the restart of a proxy in front of n: connections to n are reset, and refused for the time d.
func (w *World) restartProxy(n *node, d instant) {
	for _, o := range w.nodes {
		if o != n {
			w.net.reject(o, n, d)
		}
	}
}

// feignCrash makes n look crashed to the nodes in observers for the time d.
func (w *World) feignCrash(n *node, observers []*node, d instant) {
	for _, o := range observers {
		w.net.reject(o, n, d)
		w.net.reject(n, o, d)
	}
}

// others returns all nodes but n.
func (w *World) others(n *node) []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(o *node) bool { return o == n })
}

// outage returns the duration of the connection fault f. Half of all outages are under 300 ms, so that they end around
// the time followers start replacing an unreachable leader.
func outage(f Fault) instant {
	if f.N%2 == 0 {
		return instant(f.N/2%300) * millisecond
	}
	return instant(f.N/2%4000) * millisecond
}

func (w *World) restartLeadersProxy(f Fault) {
	w.onLeader(func(n *node) { w.restartProxy(n, outage(f)) })
}

// restartAllProxies makes all nodes refuse connections, as if a proxy in front of each restarted. The nodes become
// reachable again at slightly different times.
func (w *World) restartAllProxies(f Fault) {
	for _, n := range w.nodes {
		w.restartProxy(n, outage(f)+w.jitter(100*millisecond))
	}
}

// feignLeaderCrash makes the leader look crashed to one other node, to a majority of the
// nodes, or to all.
func (w *World) feignLeaderCrash(f Fault) {
	w.onLeader(func(n *node) {
		others := w.others(n)
		w.rng.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
		count := []int{1, len(w.nodes)/2 + 1, len(others)}[f.A%3]
		w.feignCrash(n, others[:min(count, len(others))], outage(f))
	})
}

// restartLeader kills the leader and starts it again at once, as a supervisor does.
func (w *World) restartLeader(f Fault) {
	w.onLeader(func(n *node) {
		n.kill()
		w.after(instant(f.N%300)*millisecond, "restart", n.start)
	})
}

// peerLink is the state of a process's connections with one peer, as the simulated network has reported it to the
// process.
type peerLink struct {
	open    int    // connections that the peer has dialled
	hungUp  bool   // the last of them was closed, and did not time out
	refused bool   // the last dial was refused
	epoch   uint64 // highest epoch with which the peer has connected
}

// tellLink notifies p's member of the connection event e for peer id, after the delay d.
func (p *process) tellLink(id cluster.NodeID, e wire.LinkEvent, d instant) {
	p.input("link", d, func() {
		l := p.peerLinks[id]
		switch e {
		case wire.PeerConnected:
			l.open++
		case wire.PeerHungUp, wire.PeerTimedOut:
			l.open, l.hungUp = l.open-1, e == wire.PeerHungUp
		case wire.DialRefused, wire.DialAnswered:
			l.refused = e == wire.DialRefused
		}
		p.peerLinks[id] = l
		p.m.LinkChanged(id, e)
	})
}

// leaderContact is the last append or heartbeat that a process has got from its leader.
type leaderContact struct {
	leader *process
	epoch  uint64 // number of starts of the leader's node
	term   uint64
	tick   int // the receiver's tick when the message arrived
	at     instant
}

// noteLeader records when p last heard from its leader, if the message batch b has an append or a heartbeat from that
// leader.
func (p *process) noteLeader(from *process, hello wire.Hello, b *wire.Batch) {
	for _, m := range b.Raft {
		leads := m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat
		if leads && m.GetTerm() >= p.contact.term {
			p.contact = leaderContact{from, hello.Epoch, m.GetTerm(), p.ticks, p.node.w.now}
		}
	}
}

// minWait is the minimum time between a follower's last contact with a live leader and its support for an early
// election. It is the time a leader may renew leases without contacting a quorum, scaled for the fastest simulated
// clock.
const minWait = instant(float64(lessor.DefaultMaxAge/time.Microsecond) * minSkew)

// checkPreVotes checks the pre-votes that p grants in the message batch b. Before its election timeout, p may grant one
// only if its leader appears to have crashed.
func (p *process) checkPreVotes(b *wire.Batch) {
	for _, m := range b.Raft {
		if m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject() && m.GetTerm() > p.contact.term {
			p.checkEvidence("grants a pre-vote")
		}
	}
}

// checkEvidence fails the simulation if p gives up its leader less than an election timeout after the leader's last
// message, without evidence of a crash. Evidence is that the leader has restarted, or that it has closed its
// connections and refuses new ones. what describes p's action for the failure message.
func (p *process) checkEvidence(what string) {
	w, c := p.node.w, p.contact
	mayHalt := w.rollbacks != nil || p.node.givenUp // a member that halts forgets its leader
	if c.leader == nil || p.ticks-c.tick >= electionTicks || mayHalt {
		return
	}
	if _, term := p.m.Leader(); term != c.term {
		return
	}
	switch l := p.peerLinks[c.leader.self.NodeID]; {
	case l.epoch > c.epoch:
		w.saw(failoverAfterRestart)
	case l.open > 0 || !l.hungUp || !l.refused:
		w.fail("%s %s %d ticks after it heard from %s, without evidence of a crash", p, what, p.ticks-c.tick, c.leader)
	case w.now-c.at < minWait:
		w.fail("%s %s only %d ms after it heard from %s", p, what, (w.now-c.at)/millisecond, c.leader)
	case c.leader.dead:
		w.saw(failoverAfterCrash)
	default:
		w.saw(falseFailover)
	}
}
