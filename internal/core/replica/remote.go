package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A remote member is a learner outside the zones that may have voters. Its connection may be slow, and no commit or
// read waits for it. So a leader drops redundant messages to and from it. Losing messages is always safe in Raft.

// repeatsHeartbeat reports whether m is a second heartbeat in this tick for a learner outside the voters' zones. Raft
// sends a heartbeat for each round of reads, but only voters confirm reads.
func (ps *peers) repeatsHeartbeat(m *raftpb.Message) bool {
	to := cluster.NodeID(m.GetTo())
	return m.GetType() == raftpb.MsgHeartbeat && ps.isRemote(to) && ps.tooSoon(&ps.catchUpOf(to).nextHeartbeat, 1)
}

// repeatsProbe reports whether m is a second heartbeat response within an election timeout from a learner outside the
// voters' zones. While raft probes a member, it sends up to 1 MiB of the log for each such response.
func (ps *peers) repeatsProbe(m *raftpb.Message) bool {
	from := cluster.NodeID(m.GetFrom())
	return m.GetType() == raftpb.MsgHeartbeatResp && ps.isRemote(from) &&
		ps.tooSoon(&ps.catchUpOf(from).nextProbe, ps.cfg.ElectionTicks)
}

// tooSoon reports whether the tick *next is still ahead. If not, it sets *next to the given number of ticks from now.
func (ps *peers) tooSoon(next *uint64, ticks int) bool {
	if ps.tick < *next {
		return true
	}
	*next = ps.tick + uint64(ticks)
	return false
}
