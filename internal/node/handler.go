package node

import (
	"context"
	"net"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/reasoncode"
)

// handler implements transport.Handler. Its methods are called on goroutines of the transport.
type handler struct{ *Node }

// Hello implements transport.Handler.
func (n handler) Hello() wire.Hello {
	h := n.live.View().Hello()
	h.Now, h.Age = n.cfg.Clock.Now().UnixMilli(), n.age().Milliseconds()
	return h
}

// Check implements transport.Handler.
func (n handler) Check(peer wire.Hello, inbound bool) *wire.Refusal {
	v := n.live.View()
	peer.Younger = n.isOlderThan(peer)
	r := v.CheckPeer(peer, inbound)
	if v.IsNews(peer, r) {
		n.call(func() { n.m.PeerConnected(peer) })
	}
	if v.InOtherCluster(peer, r) {
		n.call(func() { n.m.OtherClusterSeen(peer.Self, peer.ClusterID) })
	}
	if r == nil {
		n.refusals.accepted(peer.Self.PeerAddr)
	}
	if r != nil && r.Code != wire.RefusedSelf && !r.Code.Temporary() {
		n.peerRefused(peer.Self.NodeID, peer.Self.Name, peer.Self.PeerAddr, r, false)
	}
	return r
}

// Messages implements transport.Handler.
func (n handler) Messages(peer wire.Hello, b *wire.Batch) error {
	// Check the peer again. Since the handshake, its disk may have turned out to be rolled back, or this member may
	// have left Raft for good. Raft must then not count the peer's votes and acknowledgements.
	if r := n.live.View().RecheckPeer(peer); r != nil {
		return r
	}
	n.in.put(func(in *inputs) { in.batches = append(in.batches, inbound{peer.Self.NodeID, b}) })
	if b.FromWitness {
		// Wait for the event loop. The inbox is unbounded, so an untrusted witness could otherwise fill the memory.
		return n.Alive(n.ctx)
	}
	return nil
}

// Unreachable implements transport.Handler.
func (n handler) Unreachable(id cluster.NodeID) {
	n.call(func() { n.m.Unreachable(id) })
}

// Refused implements transport.Handler.
func (n handler) Refused(id cluster.NodeID, addr string, r *wire.Refusal) {
	if r.Code.Temporary() {
		return
	}
	n.peerRefused(id, r.From.Name, addr, r, true)
	n.call(func() { n.m.Refused(r) })
}

// Control implements transport.Handler.
func (n handler) Control(ctx context.Context, peer wire.Hello, req wire.Request) wire.Response {
	if req.Reach != nil {
		return n.answerReach(peer)
	}
	if req.Room != nil && peer.Self.WitnessToken == "" {
		return n.reserve.respond(ctx, peer, *req.Room)
	}
	if req.Hash != nil && peer.Self.WitnessToken == "" {
		return hashedNode{n.Node}.respond(peer, *req.Hash)
	}
	if req.Require != nil && peer.Self.NodeID != n.live.View().Status.Leader {
		n.awaitListed(ctx, peer) // the peer doesn't repeat this request if it is refused
	}
	// The buffer keeps the event loop from blocking if the peer has gone.
	answer := make(chan wire.Response, 1)
	if n.call(func() { n.m.Control(peer, req, func(r wire.Response) { answer <- r }) }) {
		if r, err := live.Receive(ctx, n.live, answer); err == nil {
			return r
		}
	}
	return wire.Response{Nack: &wire.Nack{Code: reasoncode.Stopped, Reason: "the node is stopping"}}
}

// roundTrip records the round-trip time to a peer, and calls Config.OnRoundTrip.
func (n *Node) roundTrip(to cluster.NodeID, took time.Duration) {
	n.backlog.noteRoundTrip(to, took)
	if n.cfg.OnRoundTrip != nil {
		n.live.RunOwned(func() { n.cfg.OnRoundTrip(to, took) })
	}
}

// peerName returns the name of a member, for transport.Config.PeerName.
func (n *Node) peerName(id cluster.NodeID) string { return n.live.View().Name(id) }

// linkChanged notifies the member that the state of its connections to a peer has changed.
func (n *Node) linkChanged(id cluster.NodeID, e wire.LinkEvent) {
	n.call(func() { n.m.LinkChanged(id, e) })
	if e == wire.DialAnswered {
		n.reserve.connects.Add(1)
	}
}

// tlsFailed records a connection that failed because of TLS.
func (n *Node) tlsFailed(x transport.TLSFailure) {
	if x.Inbound {
		if host, _, err := net.SplitHostPort(x.Addr); err == nil {
			x.Addr = host // without the port, which differs for each attempt
		}
		if x.Refusal.Revoked {
			n.call(func() { n.m.TokenRevoked(x.Addr, x.Refusal) })
		}
	}
	n.peerRefused(0, "", x.Addr, x.Refusal, x.ByPeer)
}

// plainHello notifies the member that a peer's handshake was refused because the peer doesn't use TLS.
func (n *Node) plainHello(peer wire.Hello) {
	if peer.ToSecure {
		n.call(func() { n.m.DialledInPlainText(peer) })
	}
}

// peerRefused records a refused connection. byPeer is true if the peer refused this
// node, and false if this node refused the peer. An event is emitted unless the
// refusal repeats the previous reason.
func (n *Node) peerRefused(id cluster.NodeID, name, addr string, r *wire.Refusal, byPeer bool) {
	if n.refusals.put(refusalKey{id, addr, byPeer}, name, r, time.Now()) {
		n.emit(event.PeerRefused{Peer: id, Addr: addr, Code: string(r.Code), Reason: r.Reason, ByPeer: byPeer})
	}
}
