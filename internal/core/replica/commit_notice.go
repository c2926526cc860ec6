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

// received forgets the last acknowledgement if m has entries or a snapshot, so that the response to m is sent. It must
// be called for each message from a peer that is passed to raft.
func (a *lastAck) received(m *raftpb.Message) {
	if len(m.GetEntries()) > 0 || m.GetType() == raftpb.MsgSnap {
		*a = lastAck{}
	}
}

// repeats records a response of this member, and reports whether it only repeats the latest acknowledgement.
func (a *lastAck) repeats(resp *raftpb.Message) bool {
	if !isAck(resp) {
		return false
	}
	previous := *a
	*a = lastAck{resp.GetTerm(), resp.GetIndex()}
	return *a == previous
}
