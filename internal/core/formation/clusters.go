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

// provenGenesis returns the encoded founding record of an existing cluster if that
// record names this node as a founder, or nil. The record is either the proposal that
// this node has currently accepted, or an earlier proposal that a member reports. An
// earlier proposal counts only if the current proposal can no longer be committed.
func (f *Formation) provenGenesis() []byte {
	if f.d.Stage != wire.Accepted || f.genesisUnreadable() {
		return nil
	}
	dead := f.acceptedIsDead()
	for p := range f.allPeers() {
		switch {
		case !p.inCluster(f.cfg.Cluster):
		case p.hello.ClusterID == f.acceptedID:
			return f.d.Genesis
		case dead && p.namesSelf && !f.abandoned(p.genesis):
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
	if f.joinReply != nil && f.joinReply.Status == wire.JoinDone {
		return true
	}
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
		return cluster.ClusterID{}, false
	case f.d.Stage == wire.Accepted && !f.acceptedIsDead():
		return cluster.ClusterID{}, false
	}
	return ids[0], true
}
