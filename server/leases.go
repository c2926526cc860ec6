package server

import "github.com/musterhq/muster/cluster"

// leaseNode is the member as the lease keeper sees it.
type leaseNode struct{ member }

// Glance names the leader even if the disk of this follower has stalled. The node hides
// the leader then, but forwarding a renewal needs no disk.
func (n leaseNode) Glance() cluster.Glance {
	g := n.member.Glance()
	if g.Leader == 0 {
		// If this member has just been elected, g.Term is not the term in which it leads.
		if leader := n.Status().Leader; leader != g.Self {
			g.Leader = leader
		}
	}
	return g
}
