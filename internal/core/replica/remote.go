package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A remote member is behind a link that may be slow, and no commit or read waits for it. So a leader leaves out
// messages that would only load that link. To raft they are lost, which is always safe.

// repeatsHeartbeat reports whether m is a heartbeat for a remote member that was sent one in this tick. Each round of
// reads sends a heartbeat, but only voters confirm reads.
func (ps *peers) repeatsHeartbeat(m *raftpb.Message) bool {
	to := cluster.NodeID(m.GetTo())
	return m.GetType() == raftpb.MsgHeartbeat && ps.isRemote(to) && ps.tooSoon(&ps.catchUpOf(to).nextHeartbeat, 1)
}

// repeatsProbe reports whether m is a remote member's second heartbeat response in an election timeout. For each
// response of a member that it probes, raft reads and sends up to 1 MiB of the log, even if the last probe is in flight.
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
