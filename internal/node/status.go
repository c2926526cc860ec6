package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

// Status returns what this node knows about itself and the cluster; see muster.Node.Status.
func (n *Node) Status() *cluster.Status {
	s := n.live.View().Status
	s.Members = slices.Clone(s.Members)
	s.Applied, s.Committed = n.live.Applied.Load(), n.live.Committed.Load()
	s.Committed = max(s.Committed, s.Applied)
	s.Last = max(s.Last, s.Committed, n.live.Last.Load())
	s.Pending = n.waiters.count()
	if n.ctx.Err() != nil {
		s.State = "stopped"
		if errors.Is(context.Cause(n.ctx), member.ErrRemoved) {
			s.Stage = string(wire.Removed)
		}
	}
	links := map[cluster.NodeID]transport.PeerStatus{}
	s.Supported = map[cluster.NodeID]cluster.Features{s.Self.ID: slices.Clone(n.cfg.Features)}
	for _, p := range n.tr.Peers() {
		if links[p.ID] = p; p.Connected {
			s.Supported[p.ID] = slices.Clone(p.Features)
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		if m.ID == s.Self.ID {
			m.Connected, m.Applied, m.Release = true, s.Applied, n.cfg.Version
			m.DiskStalled = max(m.DiskStalled, n.loopStalled().Milliseconds())
			continue
		}
		m.Connected, m.Err, m.Release = links[m.ID].Connected, links[m.ID].Err, links[m.ID].Release
		if p, ok := n.streams.progressTo(m.ID); ok {
			m.Sent, m.Total = p.at, p.total
		}
	}
	n.lag.addTo(&s)
	return &s
}

// Traffic returns how much this node has exchanged with each peer, sorted by ID.
func (n *Node) Traffic() (out []cluster.Traffic) {
	for _, p := range n.tr.Peers() {
		out = append(out, cluster.Traffic{
			ID: p.ID, Connected: p.Connected, Incoming: p.Incoming, Sent: p.Sent, Received: p.Received, Dropped: p.Dropped,
		})
	}
	return out
}

// Glance returns the part of Status that is sent with every response to a client. It allocates
// nothing.
func (n *Node) Glance() cluster.Glance {
	v := n.live.View()
	s := &v.Status
	g := cluster.Glance{ClusterID: s.ClusterID, Self: s.Self.ID, Alias: s.Self.Alias, Leader: s.Leader, Term: s.Term}
	g.Committed = n.live.Committed.Load()
	g.Applied = n.live.Applied.Load()
	g.Previewed = n.preview.committed.Load()
	g.Leaderless = time.Duration(v.Election.Leaderless) * time.Millisecond
	g.Duplicate = v.Duplicate != nil
	if v.CutOff {
		g.Leader = 0 // so that clients that need a leader use another member
	}
	return g
}

// Recovered describes the data directory; see [member.Member.Recovered]. The result also lists members whose addition
// is in the log but not applied yet. A recovery must consider them, because they may have more data than this member.
func (n *Node) Recovered(ctx context.Context) (member.Recovered, error) {
	complete, _ := n.lag.of(n.cfg.Self.NodeID) // first, so that the log in r has its index
	r, err := onLoop(ctx, n, n.m.Recovered)
	if err != nil {
		return r, err
	}
	r.Lag = n.lagRecord(complete)
	if err := replica.AdmitUnapplied(&r.Replayed.Membership, n.cfg.Disk.Log, r.Commit+1, r.Last+1); err != nil {
		return r, fmt.Errorf("read the unapplied log entries: %w", err)
	}
	return r, nil
}
