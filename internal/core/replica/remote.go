package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A remote member is a learner outside the zones that may have voters. Its connection may be slow, and no commit or
// read waits for it. So a leader drops redundant messages to and from it. Losing messages is always safe in Raft.

// repeatsHeartbeat reports whether m is a heartbeat to a learner outside the voter zones that already got one in this
// tick. Raft sends extra heartbeats to confirm reads, but only voters need them.
func (ps *peers) repeatsHeartbeat(m *raftpb.Message) bool {
	to := cluster.NodeID(m.GetTo())
	return m.GetType() == raftpb.MsgHeartbeat && ps.isRemote(to) && ps.tooSoon(&ps.catchUpOf(to).nextHeartbeat, 1)
}

// repeatsProbe reports whether m is a redundant heartbeat response from a learner outside the voter zones. Each such
// learner is limited to one per election timeout, because while probing, raft answers every response with up to 1 MiB
// of log.
func (ps *peers) repeatsProbe(m *raftpb.Message) bool {
	from := cluster.NodeID(m.GetFrom())
	return m.GetType() == raftpb.MsgHeartbeatResp && ps.isRemote(from) &&
		ps.tooSoon(&ps.catchUpOf(from).nextProbe, ps.cfg.ElectionTicks)
}

// tooSoon rate-limits an action. It returns true before tick *next. Otherwise it sets *next to the given number of
// ticks from now and returns false.
func (ps *peers) tooSoon(next *uint64, ticks int) bool {
	if ps.tick < *next {
		return true
	}
	*next = ps.tick + uint64(ticks)
	return false
}
