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

// clusters returns the sorted IDs of the clusters that have the configured name and a responding member.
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

// provenGenesis returns the encoded [wire.Genesis] of an existing cluster that lists this node as a founder, or nil.
// The result is usually this node's last accepted proposal. If that can no longer be committed, the result may be an
// earlier proposal that a member reports.
func (f *Formation) provenGenesis() []byte {
	if f.d.Stage != wire.Accepted || f.genesisUnreadable() {
		return nil
	}
	dead := f.acceptedIsDead()
	for p := range f.allPeers() {
		switch {
		case !p.inCluster(f.cfg.Cluster):
		case p.hello.ClusterID == f.acceptedID:
			// The peer is in the cluster whose ID is the hash of the accepted proposal. That cluster can exist only if
			// all founders have accepted the proposal, so proceed as if a Commit had arrived.
			return f.d.Genesis
		case dead && p.namesSelf && !f.abandoned(p.genesis):
			// The peer's cluster was founded from an earlier proposal that this node accepted, so start as one of its
			// founders. This is safe only because the node's current proposal can never be committed (rule R2 in
			// docs/internals/formation-protocol.md).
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

// rolledBack reports whether this node's disk appears to have been rolled back: a cluster lists the node as a voter,
// but the disk has no record of that cluster. If the node joined, it could vote twice in one term (Raft thesis, 3.8).
func (f *Formation) rolledBack() bool {
	// A stored successful join response means that the cluster lists this node as a voter; see handleJoinReply. A node
	// becomes a voter only after storing entries. This disk has none, so it must have lost them.
	if f.joinReply != nil && f.joinReply.Status == wire.JoinDone {
		return true
	}
	// Every founder saves the accepted proposal before the cluster starts. If a cluster lists this node as a founder
	// but no proposal is saved, the node runs on an older copy of its disk, or has abandoned the proposal.
	return f.d.Stage != wire.Accepted && f.findPeer(func(p *peer) bool { return p.inCluster(f.cfg.Cluster) && p.namesSelf }) != nil
}

// joinTarget returns the ID of the cluster to join, or false if there is none. A node with a pin file may join only the
// pinned cluster. Any other node needs exactly one cluster with the configured name to respond. It also can't join
// while a founding proposal that it accepted might have been committed.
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
		// If several clusters respond, this node can't tell which has the right data, so the operator must decide.
		return cluster.ClusterID{}, false
	case f.d.Stage == wire.Accepted && !f.acceptedIsDead():
		// Don't join another cluster: the one that this node has agreed to found may exist and need its vote.
		return cluster.ClusterID{}, false
	}
	return ids[0], true
}
