package member

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// The functions in this file are for package recovery, which reads damaged data directories.

// AppliedMeta returns the metadata that a snapshot at the applied index would have. It returns nil if the node has
// applied nothing.
func (m *Member) AppliedMeta() *snapshot.Meta {
	applied, _ := m.Indexes()
	if applied == 0 {
		return nil
	}
	snap, err := m.rep.SnapshotMeta(applied)
	if err != nil {
		return nil
	}
	md := snap.GetMetadata()
	return &snapshot.Meta{Index: applied, Term: md.GetTerm(), ConfState: md.GetConfState(), Membership: m.rep.Membership()}
}

// MetPeers returns the other members that have connected to a node.
func MetPeers(docs StateStore) ([]cluster.NodeID, error) {
	var doc peersDoc
	_, err := docs.LoadPeers(&doc)
	return slices.Collect(maps.Keys(doc.Met)), err
}

// StartOf returns how many times the given member had been started when it proposed its commands in e. It returns 0 if
// e has no commands from that member.
func StartOf(e *raftpb.Entry, origin cluster.NodeID) (start uint64) {
	_ = EachCommand(e, func(id wire.RequestID, _ []byte) { // the applier reports an invalid entry
		if id.Origin == origin {
			start = max(start, id.Seq>>bootBits)
		}
	})
	return start
}

// EachCommand calls visit for each command of an entry, which may have none.
func EachCommand(e *raftpb.Entry, visit func(id wire.RequestID, cmd []byte)) error {
	if e.GetType() != raftpb.EntryNormal || !wire.HasCommands(e.GetData()) {
		return nil
	}
	return wire.ReadCommands(e.GetData(), visit)
}
