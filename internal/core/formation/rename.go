package formation

import "github.com/musterhq/muster/internal/network/wire"

// Rename replaces the cluster name, because a cluster with the given name expects this node. From
// then on the node only joins. Rename reports whether it has changed the name. It doesn't if the node
// has accepted a founding proposal, was restored, or has already found a cluster to join.
func (f *Formation) Rename(name string) bool {
	if f.done || f.d.Stage == wire.Accepted || f.cfg.Mode == Single || f.cfg.Mode == fromBackup || f.renamed || f.seesCluster() {
		return false
	}
	f.cfg.Cluster, f.cfg.Mode, f.renamed, f.attempt = name, JoinOnly, true, nil
	return true
}
