package member

import (
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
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
	// The handshake lets a member that may run on a copied disk get this far, so that it can be probed.
	code, why := m.view.checkRun(peer)
	switch {
	case m.failed:
		reply(wire.Response{Nack: &wire.Nack{Code: event.CodeStopped, Reason: "the node is stopping"}})
	case code != "" && req.Probe == nil:
		reply(wire.Response{Nack: &wire.Nack{Code: string(code), Reason: why}})
	case req.Probe == nil && (m.view.halted() || m.view.divergedFrom(peer)):
		reply(wire.Response{Nack: &wire.Nack{Code: string(wire.RefusedDiverged), Reason: m.view.divergedText()}})
	case req.Require != nil:
		reply(m.handleRequire(peer, *req.Require))
	case req.Join != nil:
		m.handleJoin(peer, *req.Join, func(r wire.JoinReply) { reply(wire.Response{Join: &r}) })
	case req.Change != nil && (!m.InCluster() || peer.ClusterID != m.view.Status.ClusterID):
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangeRefused, Code: "not_a_member",
			Reason: "only members of the same cluster may request changes"}})
	case req.Change != nil && !m.view.Lists(peer):
		// A Hello only claims a cluster ID. Without this check, a node could add itself and bypass the approval. The
		// response is not final, because this member may just be behind.
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangePending, Code: "not_a_member", Reason: NotListed}})
	case req.Change != nil:
		m.Change(*req.Change, func(r wire.ChangeReply) { reply(wire.Response{Change: &r}) })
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

// NotListed is the reason for declining the request of a peer for which [View.Lists] returns false.
const NotListed = "the sender is not in this member's list of members, which may not be up to date"

// NotMemberResponse returns the response to a request that only members of this cluster may send.
func NotMemberResponse() wire.Response {
	return wire.Response{Nack: &wire.Nack{Code: "not_a_member", Reason: "only members of the same cluster may ask"}}
}

// handleJoin handles a node's request to be added. Only the leader decides; other members
// forward the request to it.
func (m *Member) handleJoin(peer wire.Hello, j wire.Join, reply func(wire.JoinReply)) {
	leader := m.view.Status.Leader
	pending := func(code, reason string) {
		reply(wire.JoinReply{Status: wire.JoinPending, Code: code, Reason: reason, Leader: leader})
	}
	refused := func(code, reason string) {
		reply(wire.JoinReply{Status: wire.JoinRefused, Code: code, Reason: reason})
	}
	switch {
	case !m.InCluster():
		pending("not_a_member", "this node is in no cluster yet")
	case j.Cluster != m.cfg.Cluster:
		refused("cluster_name", fmt.Sprintf("this cluster is named %q, not %q", m.cfg.Cluster, j.Cluster))
	case !j.Forwarded && j.Self.Incarnation != peer.Self.Incarnation:
		refused("identity", "the request names a different node than its sender")
	case j.Forwarded && !m.view.Lists(peer):
		// A forwarded request skips the comparison with its sender above, so only members may send one.
		pending("not_a_member", NotListed)
	case j.Self.NodeID != j.Self.Incarnation.NodeID():
		refused("identity", "the node ID doesn't match the incarnation")
	case leader == 0:
		pending(event.CodeNoLeader, "the cluster has no leader at the moment")
	case leader == m.cfg.Self.NodeID:
		m.joinAsLeader(j, reply)
	case j.Forwarded:
		pending("leadership_moved", "this node is no longer the leader")
	default:
		j.Forwarded = true
		m.askLeader(wire.Request{Join: &j}, func(resp wire.Response, err error) {
			if err != nil || resp.Join == nil {
				pending("leader_unreachable", fmt.Sprintf("the leader %s did not respond: %v", m.view.Name(leader), err))
				return
			}
			reply(*resp.Join)
		})
	}
}

// joinAsLeader adds a node when its turn has come, the leader can reach it, and the policy
// admits it.
func (m *Member) joinAsLeader(j wire.Join, reply func(wire.JoinReply)) {
	// A member that has missed the response asks again. It was approved already, and the replica changes nothing.
	if m.view.isMember(j.Self.NodeID) {
		m.addLearner(j, reply)
		return
	}
	if refusal := m.checkSameRole(j.Self); refusal != nil {
		reply(*refusal)
		return
	}
	if wait := m.rep.EnqueueJoin(j.Self.Member(cluster.Learner)); wait != nil {
		reply(wire.JoinReply{Status: wire.JoinPending, Code: wait.Code, Reason: wait.Reason, Leader: m.cfg.Self.NodeID})
		return
	}
	// The advertised address is only a claim. Approval goes by address, and so does the replacement of a wiped
	// member, so the leader first checks that this very node responds there.
	m.call(j.Self.PeerAddr, 0, wire.Request{Probe: &wire.Probe{}}, CallTimeout/2, func(_ wire.Response, hello wire.Hello, err error) {
		wait := &wire.JoinReply{Status: wire.JoinPending, Code: wire.CodeUnreachable, Leader: m.cfg.Self.NodeID}
		switch {
		case err != nil:
			wait.Reason = fmt.Sprintf("the leader can't reach the node at its advertised address %s: %v", j.Self.PeerAddr, err)
		case hello.Self.Incarnation != j.Self.Incarnation:
			wait.Reason = fmt.Sprintf("another node (%s) responds at its advertised address %s", hello.Self.Name, j.Self.PeerAddr)
		default:
			m.findAnnounced(j.Self, func(addr string) {
				j.Self.PeerAddr = addr // the new member takes the announcement's place, and then corrects its address
				m.admit(j, reply)
			})
			return
		}
		m.rep.DequeueJoin(j.Self.NodeID)
		reply(*wait)
	})
}

// admit adds a node that the leader has reached, if the policy admits it. It decides only now, because the policy or
// the membership may have changed while the probes were in flight.
func (m *Member) admit(j wire.Join, reply func(wire.JoinReply)) {
	wait := m.checkApproval(j)
	if wait == nil {
		wait = m.awaitNodeRoles(j.Self)
	}
	if wait == nil {
		m.addLearner(j, reply)
		return
	}
	m.rep.DequeueJoin(j.Self.NodeID)
	reply(*wait)
}

func (m *Member) addLearner(j wire.Join, reply func(wire.JoinReply)) {
	_, term := m.rep.Leader()
	c := wire.Change{
		// With the term in the request ID, a later leader may add a node that was refused.
		Request: fmt.Sprintf("join-%s-%d", j.Self.Incarnation, term),
		Steps:   []wire.Step{{Op: wire.OpAdd, Member: j.Self.Member(cluster.Learner)}},
		Why:     "asked to join",
	}
	done := func(all cluster.Membership, r wire.ChangeReply) {
		reply(wire.JoinReply{
			Status: wire.JoinDone, Index: r.Index, Leader: r.Leader,
			Membership: &all, Met: m.runs.known.runs(), RestoreSeeds: m.state.RestoreSeeds,
		})
	}
	if all, ok := m.rep.JoinEarly(c); ok {
		m.peerAddrs[j.Self.NodeID] = j.Self.PeerAddr
		m.setPeers()
		done(all, wire.ChangeReply{Leader: m.cfg.Self.NodeID})
		return
	}
	m.change(c, func(r wire.ChangeReply) {
		// An unknown outcome is reported as pending. The node asks again, which is safe whether or not it was added.
		out := wire.JoinReply{Status: wire.JoinPending, Code: r.Code, Reason: r.Reason, Index: r.Index, Leader: r.Leader}
		switch r.Status {
		case wire.ChangeRefused:
			out.Status = wire.JoinRefused
		case wire.ChangeApplied:
			done(m.Membership(), r)
			return
		}
		reply(out)
	})
}

// repeatJoin runs at each tick. A node that has got the log before it was added asks the members in turn to add it,
// because a new leader doesn't know of it; see [replica.Replica.JoinEarly].
func (m *Member) repeatJoin() {
	hint, timeout := m.state.Hint, uint64(m.cfg.ElectionTicks)
	if m.ticks%timeout != 0 || hint == nil || hint.Policy.Or(m.cfg.Policy).MinCopies < 2 || !m.rep.Unlisted() {
		return
	}
	if to := hint.Members[m.ticks/timeout%uint64(len(hint.Members))]; to.ID != m.cfg.Self.NodeID {
		join := wire.Join{Self: m.cfg.Self, Cluster: m.cfg.Cluster, ListedOnly: m.cfg.Policy.ListedOnly}
		m.call(m.view.Addr(to), to.ID, wire.Request{Join: &join}, CallTimeout, func(wire.Response, wire.Hello, error) {})
	}
}

// askLeader sends a request to the leader.
func (m *Member) askLeader(req wire.Request, done func(wire.Response, error)) {
	leader, ok := m.view.Membership.Member(m.view.Status.Leader)
	if !ok {
		done(wire.Response{}, errors.New("its address is not known yet"))
		return
	}
	m.call(m.view.Addr(leader), leader.ID, req, CallTimeout, func(resp wire.Response, _ wire.Hello, err error) { done(resp, err) })
}

// call sends a request to another node; see [Network.Call]. If the connection is
// refused, the refusal is passed to [Member.Refused] before the callback runs.
func (m *Member) call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done CallDone) {
	m.runtime.Call(addr, to, req, timeout, func(resp wire.Response, hello wire.Hello, err error) {
		if r, ok := errors.AsType[*wire.Refusal](err); ok {
			m.Refused(r)
		}
		done(resp, hello, err)
	})
}
