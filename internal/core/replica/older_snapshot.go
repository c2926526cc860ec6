package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A leader normally sends a snapshot that is newer than the last configuration change. It can't take one while its
// state can't be saved. So that lost members can still be replaced, it then sends its older snapshot and the log after
// it. A new member is not listed in that snapshot, and learns of its own addition from the log.

// SetUnsavable records whether the state machine keeps refusing to write a snapshot.
func (r *Replica) SetUnsavable(unsavable bool) { r.storage.unsavable = unsavable }

// Unlisted reports whether the applied index is still below the entry that has added this member.
func (r *Replica) Unlisted() bool {
	if _, listed := r.membership.Member(r.cfg.Self.ID); listed {
		return false
	}
	_, removed := r.membership.Tombstone(r.cfg.Self.ID)
	return !removed
}

// markUnlisted marks a new member's heartbeat response, to tell the leader that the member accepts a snapshot from
// before it was added.
func (r *Replica) markUnlisted(m *raftpb.Message) {
	// Don't ask for an older snapshot if the state machine holds stale data. The leader might send the cluster's first
	// snapshot, which is empty and would leave the stale data in place.
	if m.GetType() == raftpb.MsgHeartbeatResp && !r.cfg.StaleMachine && r.Unlisted() {
		encodeAcceptsUnlisted(m)
	}
}

// noteUnlisted records whether the sender of a heartbeat response accepts an older snapshot, whose membership doesn't
// list the sender yet.
func (ps *peers) noteUnlisted(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeatResp && ps.termStart > 0 {
		ps.catchUpOf(cluster.NodeID(m.GetFrom())).acceptsUnlisted = decodeAcceptsUnlisted(m)
	}
}

// sendSnapshot passes a MsgSnap to the caller, unless its receiver needs a newer snapshot.
func (r *Replica) sendSnapshot(m *raftpb.Message) {
	if to := cluster.NodeID(m.GetTo()); !listsReceiver(m) && !r.peers.catchUpOf(to).acceptsUnlisted {
		// Report a failure, or raft would keep replication to this follower paused.
		r.SnapshotSent(to, false)
		return
	}
	r.out.Snapshots = append(r.out.Snapshots, m)
}

func listsReceiver(m *raftpb.Message) bool {
	conf := m.GetSnapshot().GetMetadata().GetConfState()
	return slices.Contains(slices.Concat(conf.GetVoters(), conf.GetVotersOutgoing(), conf.GetLearners()), m.GetTo())
}
