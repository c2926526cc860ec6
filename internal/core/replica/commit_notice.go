package replica

import "go.etcd.io/raft/v3/raftpb"

// lastAck is the latest acknowledgement of entries that a follower has sent. The follower uses it to omit its
// responses to commit notices.
//
// After each commit, raft sends every follower a commit notice: a MsgApp without entries. The response repeats the
// acknowledgement of the entries, and would wake the leader for nothing.
//
// Leaving a message out is always safe, and replication still makes progress. If the first acknowledgement was lost,
// the leader sends another MsgApp after the next heartbeat. A follower responds to each MsgApp that has entries, or
// that doesn't advance its commit index.
type lastAck struct{ term, index uint64 }

// received must be called for each peer message that is passed to raft. If m has entries or a snapshot, it clears the
// last acknowledgement, so that the response to m isn't dropped as a duplicate.
func (a *lastAck) received(m *raftpb.Message) {
	if len(m.GetEntries()) > 0 || m.GetType() == raftpb.MsgSnap {
		*a = lastAck{}
	}
}

// repeats reports whether resp duplicates this member's last acknowledgement. It remembers resp for the next call.
func (a *lastAck) repeats(resp *raftpb.Message) bool {
	if !isAck(resp) {
		return false
	}
	previous := *a
	*a = lastAck{resp.GetTerm(), resp.GetIndex()}
	return *a == previous
}
