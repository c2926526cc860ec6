package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// appendTraffic records the traffic between a leader and a follower since the last heartbeat was sent or omitted.
type appendTraffic struct {
	sent, acked bool // the leader has sent a MsgApp; the follower has acknowledged one
	omitted     int  // number of consecutive heartbeats that the leader has omitted
}

// omitsHeartbeat reports whether m is a heartbeat that the leader need not send. It must be called for each message
// that raft sends to a member other than a witness.
//
// A MsgApp resets the follower's election timer as a heartbeat does, and its acknowledgement shows that the follower is
// alive. So a heartbeat is omitted if both have occurred since the last one. The leader still sends a heartbeat every
// half election timeout, because only a heartbeat response carries the follower's applied index.
func (ps *peers) omitsHeartbeat(m *raftpb.Message) bool {
	to := cluster.NodeID(m.GetTo())
	p := ps.known[to]
	if p == nil {
		return false
	}
	t := &p.traffic
	t.sent = t.sent || m.GetType() == raftpb.MsgApp
	if m.GetType() != raftpb.MsgHeartbeat {
		return false
	}
	// Never omit a heartbeat whose response is needed by a read, or may be needed by a leadership transfer after a
	// configuration change.
	awaited := ConfirmsReads(m) || ps.lacksConfiguration(to)
	if t.sent && t.acked && !awaited && (t.omitted+1)*ps.cfg.HeartbeatTicks < ps.cfg.ElectionTicks/2 {
		*t = appendTraffic{omitted: t.omitted + 1}
		return true
	}
	*t = appendTraffic{}
	return false
}
