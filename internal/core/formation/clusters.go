package formation

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// seesCluster reports whether a peer was last seen as a member of a cluster with the
// configured name. A peer that has stopped responding still counts, until another node
// responds at its address or this process ends.
func (f *Formation) seesCluster() bool {
	return f.findPeer(func(p *peer) bool { return p.inCluster(f.cfg.Cluster) }) != nil
}

// clusters returns the IDs of the clusters with this cluster name that respond
// now, sorted.
func (f *Formation) clusters() []cluster.ClusterID {
	var ids []cluster.ClusterID
	for p := range f.allPeers() {
		if p.live && p.inCluster(f.cfg.Cluster) {
			ids = append(ids, p.hello.ClusterID)
		}
	}
	slices.SortFunc(ids, func(a, b cluster.ClusterID) int { return slices.Compare(a[:], b[:]) })
	return slices.Compact(ids)
}

// provenGenesis returns the encoded genesis record of an existing cluster that has this node as a founder, or nil. It
// is either the genesis record that this node has accepted last or, if that one can no longer be committed, an
// earlier one that a member reports.
func (f *Formation) provenGenesis() []byte {
	if f.d.Stage != wire.Accepted || f.genesisUnreadable() {
		return nil
	}
	dead := f.acceptedIsDead()
	for p := range f.allPeers() {
		switch {
		case !p.inCluster(f.cfg.Cluster):
		case p.hello.ClusterID == f.acceptedID:
			// The cluster ID is the hash of the genesis record, and a member exists only after all founders have
			// accepted it. So this member's Hello is as good as a Commit.
			return f.d.Genesis
		case dead && p.namesSelf && !f.abandoned(p.genesis):
			// This node accepted that genesis record before its current one. Going back is safe only because the
			// current one can never be committed (rule R2 in docs/internals/formation-protocol.md).
			return p.genesis
		}
	}
	return nil
}

// acceptedIsDead reports whether this node's accepted founding proposal can never be
// committed, because one of its founders is in a different cluster. A commit needs
// every founder.
func (f *Formation) acceptedIsDead() bool {
	return f.accepted != nil && f.findPeer(func(p *peer) bool {
		return p.inCluster(f.cfg.Cluster) && p.hello.ClusterID != f.acceptedID && f.accepted.Has(p.hello.Self.Incarnation)
	}) != nil
}

// rolledBack reports whether a cluster has this node as a voter although its
// disk knows nothing of that cluster. If it joined, it could vote twice in one
// term (Raft thesis, section 3.8: votes must survive restarts).
func (f *Formation) rolledBack() bool {
	// handleJoinReply keeps a successful response only if it lists this node as a voter. A node is promoted only after
	// it has stored entries. This disk has no entries, so it must have lost them.
	if f.joinReply != nil && f.joinReply.Status == wire.JoinDone {
		return true
	}
	// Every founder has saved its acceptance before the cluster started. A founder without it has an older copy of
	// its disk, or has abandoned the genesis record.
	return f.d.Stage != wire.Accepted && f.findPeer(func(p *peer) bool { return p.inCluster(f.cfg.Cluster) && p.namesSelf }) != nil
}

// joinTarget returns the ID of the cluster to join, or false if this node can't join any. A
// node whose former cluster is recorded in a pin file may join only that cluster. A node
// without such a record may join if exactly one cluster with the configured name responds,
// and the node holds no founding proposal that may have been committed.
func (f *Formation) joinTarget() (cluster.ClusterID, bool) {
	ids := f.clusters()
	switch {
	case f.genesisUnreadable(), f.rolledBack():
		return cluster.ClusterID{}, false
	case f.memberOfOtherHistory() != nil:
		return cluster.ClusterID{}, false
	case f.pinned(): // the pin tells which of several clusters is the right one
		return f.Pinned(), slices.Contains(ids, f.cfg.Pin)
	case len(ids) != 1:
		// Nothing shows which of several clusters has the right data, so the operator must decide.
		return cluster.ClusterID{}, false
	case f.d.Stage == wire.Accepted && !f.acceptedIsDead():
		// This node may be a voter of the cluster that it has agreed to found, and that cluster may need it for a
		// quorum.
		return cluster.ClusterID{}, false
	}
	return ids[0], true
}
