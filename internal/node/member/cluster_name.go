package member

import (
	"fmt"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// This file lets a node run under a cluster name that differs from the configured one. See
// KeepClusterName and AdoptClusterName of startup.Options.

// ClusterName returns the name of the cluster that the node belongs to or has agreed to found. It
// returns "" if the configured name applies.
func (s *State) ClusterName() string {
	switch {
	case s.Restored != nil:
		return ""
	case s.Cluster != "":
		return s.Cluster
	case s.Backup != "":
		return "" // a restored cluster runs under the name of its first start, which may not be in its genesis record
	case s.Hint != nil:
		return s.Hint.Cluster
	}
	g, _ := wire.DecodeGenesis(s.Genesis) // without a record, the name is empty
	return g.Cluster
}

// recordClusterName stores the configured cluster name if the operator has changed it. Call it when the member has a
// leader, which shows that a quorum uses the new name.
func (m *Member) recordClusterName() {
	if stored := m.state.ClusterName(); stored != "" && stored != m.cfg.Cluster && !m.failed {
		next := m.state
		next.Cluster = m.cfg.Cluster
		m.save(next)
	}
}

// checkClusterName returns [ErrConfig] if the configured cluster name has changed since the member last ran. Only
// [Check] calls it: a real start accepts the change, because the operator may be renaming the cluster on all members.
func (m *Member) checkClusterName() error {
	if stored := m.state.ClusterName(); stored != "" && stored != m.cfg.Cluster {
		return wording.Errorf("%w: {--cluster} is %q, but this member's cluster is named %q, so the other members would refuse it; "+
			"to rename the cluster, restart all members without this check", ErrConfig, m.cfg.Cluster, stored)
	}
	return nil
}

// invitation returns the cluster name that the peer should adopt in order to join, or "" if the peer is not expected.
// The cluster expects new nodes at addresses given to `member add`, and members that have lost their disks.
func (v *View) invitation(peer wire.Hello) string {
	addr := peer.Self.PeerAddr
	if v.invited.id == peer.Self.Incarnation {
		addr = v.invited.addr
	}
	id, found := v.Membership.At(addr, 0)
	old, isMember := v.Membership.Member(id)
	// Invite only expected nodes. A node that has dialled a wrong address must not adopt the cluster name and join.
	if !found || !v.InCluster() || !peer.ClusterID.IsZero() || isMember && old.Name != peer.Self.Name {
		return ""
	}
	return v.Status.Cluster
}

// nameRefused handles a peer's refusal of this node's cluster name.
func (m *Member) nameRefused(r *wire.Refusal) {
	switch {
	case m.formation != nil:
		if r.Invites == "" || !m.cfg.AdoptClusterName || !m.formation.Rename(r.Invites) {
			return
		}
		m.runtime.Warn(fmt.Sprintf("this node takes the cluster name %q instead of %q", r.Invites, m.cfg.Cluster),
			fmt.Errorf("%s at %s expects it as a member", r.From.Name, r.From.PeerAddr))
		m.cfg.Cluster = r.Invites
	case m.InCluster() && m.cfg.ConfiguredCluster != "" && m.state.Cluster == "" && r.Member == m.state.ClusterID:
		// A member of this cluster has rejected the cluster's original name. Fall back to the configured name, which the
		// other members may have used since before names were stored.
		m.cfg.Cluster = m.cfg.ConfiguredCluster
	}
	m.publish()
}
