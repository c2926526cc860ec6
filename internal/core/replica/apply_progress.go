package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// applyProgress is what a leader knows about a follower's state machine. The planner must not transfer leadership to a
// member that has stored the log but is far from having applied it: writes would pause until the member has caught up.
type applyProgress struct {
	index  uint64 // the applied index; 0 for a witness
	goal   uint64 // index that ends the current round, as in [peer.endRound]
	began  uint64 // tick at which the round began
	behind bool   // this round or the last one has taken at least the [StallLimit]
}

// markApplied adds the applied index to m if m is a heartbeat response.
func (r *Replica) markApplied(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeatResp && r.cfg.Self.NodeRole.StoresData() {
		encodeApplied(m, r.applied)
	}
}

// noteApplied records the applied index that the peer p reports in m, if m is a heartbeat response.
func (ps *peers) noteApplied(p *peer, m *raftpb.Message) {
	if m.GetType() != raftpb.MsgHeartbeatResp {
		return
	}
	applied := decodeApplied(m)
	if applied == 0 { // a witness reports no index
		p.apply = applyProgress{}
		return
	}
	a := &p.apply
	slow := a.index < a.goal && ps.tick-a.began >= ps.stallTicks
	if a.index, a.behind = applied, a.behind || slow; a.index >= a.goal {
		a.goal, a.began, a.behind = min(p.match, ps.basic.GetCommit()), ps.tick, slow
	}
}

// lacksConfiguration reports whether a peer has yet to apply the last configuration change. Raft doesn't let it campaign
// before that, so a transfer would only block writes.
func (ps *peers) lacksConfiguration(id cluster.NodeID) bool {
	p := ps.known[id]
	return p != nil && p.apply.index != 0 && p.apply.index < ps.storage.conf
}
