package replica

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// adopt takes the membership, the configuration and the applied index from a snapshot.
func (r *Replica) adopt(s *raftpb.Snapshot) error {
	meta := s.GetMetadata()
	all, err := decodeMembership(s)
	if err != nil {
		return fmt.Errorf("membership in the snapshot at index %d: %w", meta.GetIndex(), err)
	}
	r.membership = all
	r.witnesses.noteMembers()
	r.storage.newest, r.storage.wanted = s, false
	r.storage.conf = meta.GetIndex()
	r.conf = raftpb.EnsureConfState(meta.GetConfState())
	r.applied = meta.GetIndex()
	r.inFlight.noteSnapshot(meta.GetTerm())
	r.out.MembershipChanged = true
	return nil
}

// HeldSnapshot returns the index of a received snapshot that is not installed because the applier is busy, or 0.
func (r *Replica) HeldSnapshot() uint64 { return r.heldSnapshot.GetSnapshot().GetMetadata().GetIndex() }

// SnapshotPending reports whether a received snapshot waits until the applier is idle.
func (r *Replica) SnapshotPending() bool { return r.heldSnapshot != nil }

// TookSnapshot reports whether the MsgSnap at the given index was accepted by raft or is being held for the applier.
// Call it right after passing the message to Step; there is no need to call Effects in between.
func (r *Replica) TookSnapshot(index uint64) bool {
	return r.HeldSnapshot() == index || r.raft.BasicStatus().GetCommit() == index
}

// SnapshotSent tells raft whether a snapshot was delivered. It must be called for every snapshot in Effects.Snapshots,
// or raft stops sending to that member for good.
func (r *Replica) SnapshotSent(to cluster.NodeID, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	r.raft.ReportSnapshot(uint64(to), status)
}

// SnapshotTaken records a new snapshot of the state machine. s comes from
// [Replica.SnapshotMeta].
func (r *Replica) SnapshotTaken(s *raftpb.Snapshot) {
	// Ignore s if a newer snapshot from the leader was installed while s was being written. The log then lacks the
	// entries that follow s.
	if s.GetMetadata().GetIndex() > r.storage.newest.GetMetadata().GetIndex() {
		r.storage.newest = s
	}
	r.storage.wanted = false
}

// SnapshotMeta describes a snapshot of the state machine taken at index, which must be
// the applied index.
func (r *Replica) SnapshotMeta(index uint64) (*raftpb.Snapshot, error) { return r.snapshotMeta(index) }

func (s *shared) snapshotMeta(index uint64) (*raftpb.Snapshot, error) {
	// A snapshot must be at the applied index, the only index for which the membership and configuration are known.
	// Pairing them with state from another index would make a restart skip or repeat a configuration change.
	if index != s.applied {
		return nil, fmt.Errorf("the snapshot is at index %d, but the applied index is %d", index, s.applied)
	}
	term, err := s.storage.Term(index)
	if err != nil {
		return nil, fmt.Errorf("term of index %d: %w", index, err)
	}
	return &raftpb.Snapshot{
		Data:     EncodeMembership(s.membership),
		Metadata: &raftpb.SnapshotMetadata{Index: new(index), Term: new(term), ConfState: s.conf},
	}, nil
}
