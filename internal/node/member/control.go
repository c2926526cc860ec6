package member

import (
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Control handles a request from a peer whose connection was accepted. It calls reply once,
// or never if the node ends.
func (m *Member) Control(peer wire.Hello, req wire.Request, reply func(wire.Response)) {
	if peer.Self.WitnessToken != "" {
		m.controlWitness(peer, req, reply)
		return
	}
	m.control(peer, req, reply)
}

func (m *Member) control(peer wire.Hello, req wire.Request, reply func(wire.Response)) {
	// Check again whether the peer may be running on a copy of a member's disk. While that is undecided, the handshake
	// lets the peer connect, but only its probes may be served.
	code, why := m.view.checkRun(peer)
	switch {
	case m.failed:
		reply(wire.Response{Nack: stoppingNack()})
	case code != "" && req.Probe == nil:
		reply(wire.Response{Nack: &wire.Nack{Code: string(code), Reason: why}})
	case req.Probe == nil && (m.view.halted() || m.view.divergedFrom(peer)):
		reply(wire.Response{Nack: &wire.Nack{Code: string(wire.RefusedDiverged), Reason: m.view.divergedText()}})
	case req.Require != nil:
		reply(m.handleRequire(peer, *req.Require))
	case req.Join != nil:
		m.joins.handle(peer, *req.Join, nil, nil, func(r wire.JoinReply) { reply(wire.Response{Join: &r}) })
	case req.Change != nil && (!m.InCluster() || peer.ClusterID != m.view.Status.ClusterID):
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangeRefused, Code: "not_a_member",
			Reason: "only members of the same cluster may request changes"}})
	case req.Change != nil && !m.view.Lists(peer):
		// Accept changes only from listed members. Any node can claim the cluster's ID, and could otherwise add itself
		// without approval. Tell the peer to retry, because this member may not have applied its addition yet.
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangePending, Code: "not_a_member", Reason: wire.NotListed}})
	case req.Change != nil:
		m.changes.request(*req.Change, func(r wire.ChangeReply) { reply(wire.Response{Change: &r}) })
	case req.Probe != nil && req.Probe.Successor != nil && m.view.Lists(peer) && peer.Self.WitnessToken == "":
		m.endOutdated(*req.Probe.Successor, peer.Self.Name+" has met the re-formed cluster")
		reply(wire.Response{Probe: &wire.ProbeReply{}})
	case req.Probe != nil && req.Probe.Stopping && code == "" && m.InCluster() && m.view.Lists(peer):
		m.rep.NoteStopping(peer.Self.NodeID)
		reply(wire.Response{Probe: &wire.ProbeReply{}})
	default:
		m.handleFormation(peer, req, reply)
	}
}

// NotMemberResponse returns the response to a request that only members of this cluster may send.
func NotMemberResponse() wire.Response {
	return wire.Response{Nack: &wire.Nack{Code: "not_a_member", Reason: "only members of the same cluster may ask"}}
}

// stoppingNack returns the response of a node that has failed or was removed.
func stoppingNack() *wire.Nack {
	return &wire.Nack{Code: reasoncode.Stopped, Reason: "the node is stopping"}
}
