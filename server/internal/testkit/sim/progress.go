package sim

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// evidence records when a peer last responded to a process and last made progress in its log. Times are counted in
// ticks of the receiving process, so that clock skew and pauses don't affect the checks.
type evidence struct {
	responded   int // last response to an append or a heartbeat
	term, match uint64
	advanced    int // last tick at which the peer stored an entry of this leader, or lacked none
}

// maxStuckTicks is how long a voter may store nothing and still count as healthy.
const maxStuckTicks = 3*electionTicks + 2

// noteResponses records when a peer last responded to p's appends or heartbeats, given a message batch from that peer.
func (p *process) noteResponses(from cluster.NodeID, b *wire.Batch) {
	for _, m := range b.Raft {
		if m.GetType() != raftpb.MsgAppResp && m.GetType() != raftpb.MsgHeartbeatResp || !p.m.InCluster() {
			continue
		}
		if _, term := p.m.Leader(); m.GetTerm() == term {
			e := p.evidence[from]
			e.responded = p.ticks
			p.evidence[from] = e
		}
	}
}

// checkHealthy runs after each tick. It checks that a leader shows a member as active only if
// the member responds and, if it is a voter, makes progress.
func (p *process) checkHealthy() {
	if !p.leads() {
		return
	}
	w, s := p.node.w, &p.view.Status
	for _, m := range s.Members {
		e := p.evidence[m.ID]
		if e.term != s.Term || e.match != m.Match || m.Match >= s.Last || m.IsWitness() && m.Match >= s.Committed {
			e.term, e.match, e.advanced = s.Term, m.Match, p.ticks
			p.evidence[m.ID] = e
		}
		limit := maxStuckTicks
		if m.IsWitness() {
			limit += 10*electionTicks + 2 // the time between two batches, and the ticks until the next one counts
		}
		switch {
		case m.ID == p.self.NodeID || !m.Active:
		case p.ticks-e.responded > electionTicks:
			w.fail("%s counts on %s, which has not responded for %d ticks", p, m.Name, p.ticks-e.responded)
		case m.Role == cluster.Voter && p.ticks-e.advanced > limit:
			w.fail("%s counts on %s, which has been at index %d of %d for %d ticks",
				p, m.Name, m.Match, s.Last, p.ticks-e.advanced)
		}
	}
}

// firewall blocks either n's inbound or its outbound connections. Connections dialed in the other direction still carry
// packets both ways.
func (w *World) firewall(n *node, inbound bool) {
	for _, o := range w.nodes {
		switch {
		case o == n:
		case inbound:
			w.net.blocked[[2]string{o.host, n.host}] = true
		default:
			w.net.blocked[[2]string{n.host, o.host}] = true
		}
	}
}
