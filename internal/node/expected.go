package node

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

// A member of another cluster may dial this node, expecting one of its own members at this address. This file gathers
// the facts from which package member decides whether this node is that member with a wiped disk, or has only reused
// its address.

// age returns the time since this node's identity was created, or 0 if that is unknown.
func (n *Node) age() time.Duration {
	if n.cfg.Dir == nil || n.cfg.Dir.Created().IsZero() {
		return 0
	}
	return max(time.Since(n.cfg.Dir.Created()), time.Millisecond)
}

// isOlderThan reports whether this node's data directory is known to be older than the peer's. It compares ages rather
// than creation times, so the clocks need not agree. It leaves a one-second margin, because this node's age may be
// overestimated by that much.
func (n *Node) isOlderThan(peer wire.Hello) bool {
	return peer.Age > 0 && (n.age()-time.Second).Milliseconds() > peer.Age
}

// askNameTimeout is the timeout for asking a peer whether its cluster lists this node; see expectedName. It must expire
// before a new node stops waiting and founds a cluster alone.
const askNameTimeout = 400 * time.Millisecond

// expectedName finds out which member the peer meant to dial. It is needed for peers of release 0.3.0, which don't send
// peer.ToName. It returns this node's name if the peer's cluster lists that name at this node's address. Otherwise it
// returns the dialled member's ID as text, or "" if the peer doesn't respond.
func (n *Node) expectedName(v *member.View, peer wire.Hello) string {
	if known := n.expected.Load(); known != nil && known.NodeID == peer.To {
		return known.Name
	}
	ctx, cancel := context.WithTimeout(transport.WithHello(n.ctx, v.InvitationRequest()), askNameTimeout)
	defer cancel()
	_, _, err := n.tr.Call(ctx, peer.Self.PeerAddr, 0, wire.Request{Probe: &wire.Probe{}})
	r, refused := errors.AsType[*wire.Refusal](err)
	if !refused || r.Code != wire.RefusedCluster || r.Member != peer.ClusterID {
		return ""
	}
	name := peer.To.String()
	if r.Invites != "" {
		name = n.cfg.Self.Name
	}
	n.expected.Store(&wire.Identity{NodeID: peer.To, Name: name})
	return name
}
