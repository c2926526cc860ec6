package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A leader normally sends a snapshot taken after the last configuration change. If it can't save its state, it sends an
// older snapshot followed by the log, so that lost members can still be replaced. That snapshot doesn't list a new
// member, which learns from the log that it was added.

// SetUnsavable records whether the state machine keeps refusing to write a snapshot.
func (r *Replica) SetUnsavable(unsavable bool) { r.storage.unsavable = unsavable }

// Unlisted reports whether this member is missing from the membership because it has yet to apply the entry that added
// it.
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

// noteUnlisted records whether the follower that sent heartbeat response m will accept a snapshot taken before it
// joined the cluster.
func (ps *peers) noteUnlisted(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeatResp && ps.termStart > 0 {
		ps.catchUpOf(cluster.NodeID(m.GetFrom())).acceptsUnlisted = decodeAcceptsUnlisted(m)
	}
}

// sendSnapshot queues a MsgSnap for sending. If the follower needs a newer snapshot, it reports a failure to raft
// instead.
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
