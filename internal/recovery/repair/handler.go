package repair

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

const busyRepairing = "this node is repairing its data directory"

// handler is the transport.Handler of a node awaiting repair. It responds only to the probes that a leader sends to
// verify a new member's address.
type handler struct {
	remote *remote
	view   *atomic.Pointer[member.View]
}

// Hello implements transport.Handler.
func (h *handler) Hello() wire.Hello {
	hello := h.view.Load().Hello()
	hello.Now = h.remote.cfg.Clock.Now().UnixMilli()
	return hello
}

// Check implements transport.Handler. It allows outgoing connections only to members of this node's cluster, excluding
// any that were left out of a quorum recovery.
func (h *handler) Check(peer wire.Hello, inbound bool) *wire.Refusal {
	// Clear the peer's target ID and purpose, so that CheckPeer accepts a peer that dials this node's old ID. Such a
	// peer is refused further down, but only after this node has noted its address, which the repair can use.
	forMember := inbound && (peer.To != 0 || peer.Purpose != wire.ForControl)
	peer.To, peer.Purpose = 0, wire.ForControl
	if refusal := h.view.Load().CheckPeer(peer, inbound); refusal != nil {
		return refusal
	}
	r := h.remote
	ours := peer.Stage == wire.InCluster && peer.ClusterID == r.clusterID && peer.Generation >= r.generation
	if ours {
		r.learn(peer.Self.PeerAddr)
	}
	switch {
	case ours && !inbound && r.hasMoreThan(peer):
		r.uncovered.Store(true)
		return &wire.Refusal{Code: wire.RefusedUnknown, Reason: "its cluster was re-formed without this node's log"}
	case forMember:
		// Refuse to act as a member. The others must commit this node's new ID on their own, which proves that they
		// have every committed entry.
		return &wire.Refusal{Code: wire.RefusedRepairing, Reason: busyRepairing}
	case !inbound && !ours:
		// Don't repair from another cluster, or from a member left out of a quorum recovery: its history may differ.
		return &wire.Refusal{Code: wire.RefusedUnknown, Reason: "it is not a working member of this node's cluster"}
	}
	return nil
}

// Control implements transport.Handler.
func (h *handler) Control(_ context.Context, _ wire.Hello, req wire.Request) wire.Response {
	if req.Probe != nil {
		return wire.Response{Probe: &wire.ProbeReply{}}
	}
	return wire.Response{Nack: &wire.Nack{Code: "not_a_member", Reason: busyRepairing}}
}

// The following methods of transport.Handler are never called, because Check refuses such
// connections and the transport has no peers.

func (*handler) Messages(wire.Hello, *wire.Batch) error                   { return nil }
func (*handler) Snapshot(context.Context, wire.Hello, net.Conn)           {}
func (*handler) Question(context.Context, wire.Hello, []byte) wire.Answer { return wire.Answer{} }
func (*handler) Unreachable(cluster.NodeID)                               {}
func (*handler) Refused(cluster.NodeID, string, *wire.Refusal)            {}
