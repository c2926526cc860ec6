package node

import (
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// contact is the time of the last contact with a leader.
type contact struct {
	mu sync.Mutex
	at time.Time
}

// LastContact returns the time of the last contact with a leader; see muster.Node.LastContact.
func (n *Node) LastContact() time.Time {
	c := &n.contact
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := n.Glance(); g.Leader != 0 && g.Leader == g.Self && n.ctx.Err() == nil {
		c.at = time.Now()
	}
	return c.at
}

// noteContact records the time of the last contact with a leader. An append or heartbeat from the current or a later
// term counts as contact; on the leader itself, so does each tick. It runs on the event loop.
func (n *Node) noteContact(received []inbound, ticked bool) {
	g := n.Glance()
	fromLeader := func(m *raftpb.Message) bool {
		return (m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat) && m.GetTerm() >= g.Term
	}
	found := ticked && g.Leader != 0 && g.Leader == g.Self
	for _, in := range received {
		found = found || slices.ContainsFunc(in.batch.Raft, fromLeader)
	}
	if c := &n.contact; found {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.at = time.Now()
	}
}
