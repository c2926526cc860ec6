package node

import (
	"slices"

	"github.com/musterhq/muster/cluster"
)

// Safeguards returns what a cluster that is restored from this one must keep, as of the applied index.
func (n *Node) Safeguards() cluster.Safeguards {
	v := n.live.View()
	s := v.Safeguards
	s.Cluster = v.Status.Cluster
	s.Policy.LeaderZones, s.Policy.VoterZones = slices.Clone(s.Policy.LeaderZones), slices.Clone(s.Policy.VoterZones)
	if n.cfg.Keyring != nil && v.InCluster() {
		s.Keyring = n.cfg.Keyring.Export(&v.Membership)
	}
	return s
}
