package sim

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// duplicateName starts a second node with the name of an existing one, and in half of the cases kills the existing
// node.
func (w *World) duplicateName(f Fault) {
	if n := w.node(f.A); w.namesake(n) != nil && f.N%2 == 0 {
		n.kill()
	}
}

// namesake starts a new node that is misconfigured with the same name as n. It returns nil if there is no cluster yet,
// or if the simulation already has maxNodes nodes.
func (w *World) namesake(n *node) *node {
	if len(w.nodes) >= maxNodes || w.checker.latestAt == 0 {
		return nil
	}
	c := w.add(formation.JoinOnly, w.hosts())
	w.logf("%s is to join with the name %s", c.host, n.name)
	c.name, c.role = n.name, n.role
	c.start()
	return c
}

// resolveNames simulates an operator who settles conflicts that the cluster can't settle by itself. The operator
// chooses which of two nodes with the same name stays, and declares a lost member gone if no new node has taken its
// address.
func (w *World) resolveNames() {
	l, all := w.leader(), &w.checker.latest
	if l == nil || w.ops.waiting() > 0 {
		return
	}
	for _, n := range slices.Backward(w.nodes) {
		m, isMember := all.Member(n.inc.NodeID())
		if n.gone || n.twin != nil || !w.hasRival(n, m.Role) {
			continue
		}
		if isMember {
			w.ops.removeBelowFloor(l, m.ID, m.Name)
			return
		}
		n.kill()
		n.gone = true
	}
	lost := w.ops.lost()
	for _, m := range all.Members {
		claimed := slices.ContainsFunc(w.nodes, func(n *node) bool {
			return !n.gone && n.name == m.Name && n.host == m.PeerAddr
		})
		if !claimed && (slices.Contains(lost, m) || w.checker.owners[m.Incarnation].gone) {
			w.ops.removeBelowFloor(l, m.ID, m.Name)
		}
	}
}

// hasRival reports whether another node has the same name as n, and has the given role or a higher one. A voter ranks
// above a learner.
func (w *World) hasRival(n *node, role cluster.Role) bool {
	return slices.ContainsFunc(w.nodes, func(o *node) bool {
		m, _ := w.checker.latest.Member(o.inc.NodeID())
		return o != n && !o.gone && o.twin == nil && o.name == n.name && m.Role >= role
	})
}

// checkAdmission checks an entry that p is about to append. A node may take the name of a member at another address
// only after that member has been silent for the dead-after period.
func (p *process) checkAdmission(e *raftpb.Entry) {
	c, ok := changeIn(e)
	add := slices.IndexFunc(c.Steps, func(s wire.Step) bool { return s.Op == wire.OpAdd })
	if !ok || add < 0 {
		return
	}
	if leader, term := p.m.Leader(); leader != p.self.NodeID || term != e.GetTerm() {
		return
	}
	w, all, added := p.node.w, p.m.Membership(), c.Steps[add].Member
	dead := membership.PolicyOf(all.Policy.Or(w.plan.policy), cluster.Duration(heartbeat)).DeadTicks
	for _, m := range all.Members {
		if m.Name != added.Name || m.PeerAddr == added.PeerAddr {
			continue
		}
		w.saw("a node took the name of a dead member at another address")
		if silent := p.ticks - p.evidence[m.ID].responded; dead == 0 || silent < dead {
			w.fail("%s adds a second %s, though the first responded %d ticks ago, and dead-after is %d ticks",
				p, m.Name, silent, dead)
		}
	}
}

// checkRemoval checks that the leader was allowed to remove a member automatically. If the setting remove-after is
// "never", the leader may remove only a member whose disk is known to be gone.
func (w *World) checkRemoval(id cluster.NodeID, at uint64, before *replicated.Membership) {
	m, _ := before.Member(id)
	wiped := slices.ContainsFunc(before.Members, func(o cluster.Member) bool {
		return o.Replaces == id && o.PeerAddr == m.PeerAddr
	})
	if p := before.Policy.Or(w.plan.policy); !wiped && p.RemoveAfter == cluster.Never && p.JoinExpiry == cluster.Never {
		w.fail("%s is removed at index %d, though it may return with its disk", m.Name, at)
	}
}
