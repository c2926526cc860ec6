package node

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
)

// beat describes a heartbeat or heartbeat response that withoutStaleBeats has kept.
// Earlier messages with the same sender, type and term may be dropped.
type beat struct {
	from    cluster.NodeID
	typ     raftpb.MessageType
	term    uint64
	context bool // one of them has a context, which confirms reads
}

// withoutStaleBeats removes the heartbeats, and the responses to heartbeats, that are
// superseded by a later one from the same peer. The later one has at least the same commit
// index and confirms at least the same reads.
//
// Without this, a member that was down or suspended can disturb the cluster. Each round of
// reads sends a heartbeat, so thousands of them may be waiting. Raft would respond to each,
// and a leader sends up to 1 MiB of its log for every response of a member that lags. It would
// send the same entries again and again, for so long that the others elect a new leader.
func withoutStaleBeats(in []inbound) []inbound {
	var seen []beat
	for i := len(in) - 1; i >= 0; i-- {
		b := in[i].batch
		var kept []*raftpb.Message // a copy of b.Raft with nil for each stale message; nil if none is stale
		for j, m := range slices.Backward(b.Raft) {
			if superseded(&seen, in[i].from, m) {
				if kept == nil {
					kept = slices.Clone(b.Raft)
				}
				kept[j] = nil
			}
		}
		if kept != nil {
			fresh := *b // don't change the batch that was received
			fresh.Raft = slices.DeleteFunc(kept, func(m *raftpb.Message) bool { return m == nil })
			in[i].batch = &fresh
		}
	}
	return in
}

// superseded reports whether m is a heartbeat or heartbeat response made redundant by a later one. Messages must be
// passed newest first; *seen tracks those kept so far.
func superseded(seen *[]beat, from cluster.NodeID, m *raftpb.Message) bool {
	typ := m.GetType()
	if typ != raftpb.MsgHeartbeat && typ != raftpb.MsgHeartbeatResp {
		return false
	}
	context := replica.ConfirmsReads(m)
	for i := range *seen {
		s := &(*seen)[i]
		if s.from != from || s.typ != typ || s.term != m.GetTerm() {
			continue
		}
		if s.context || !context {
			return true
		}
		s.context = true
		return false
	}
	*seen = append(*seen, beat{from, typ, m.GetTerm(), context})
	return false
}
