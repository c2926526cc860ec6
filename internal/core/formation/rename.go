package formation

import "github.com/musterhq/muster/internal/network/wire"

// Rename changes the cluster name that this node looks for, because a cluster with that name expects it as a member.
// Afterwards the node may only join, and never creates a cluster. Rename does nothing and returns false if the node has
// accepted a founding proposal, was restored from a backup, or has already discovered a cluster to join.
func (f *Formation) Rename(name string) bool {
	if f.done || f.d.Stage == wire.Accepted || f.cfg.Mode == Single || f.cfg.Mode == fromBackup || f.renamed || f.seesCluster() {
		return false
	}
	f.cfg.Cluster, f.cfg.Mode, f.renamed, f.attempt = name, JoinOnly, true, nil
	return true
}
