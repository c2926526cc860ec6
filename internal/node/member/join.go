package member

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wording"
)

// joins handles the requests of nodes to join the cluster.
type joins struct {
	*shared
	caller    *caller
	addrs     *addressBook
	runs      *peerRuns
	announced *announcements
	approvals *approvals
	changes   *changes
}

// handle responds to a node's request to be added. Only the leader decides; other members
// forward the request to it.
func (js *joins) handle(peer wire.Hello, j wire.Join, reply func(wire.JoinReply)) {
	leader := js.view.Status.Leader
	pending := func(code, reason string) {
		reply(wire.JoinReply{Status: wire.JoinPending, Code: code, Reason: reason, Leader: leader})
	}
	refused := func(code, reason string) {
		reply(wire.JoinReply{Status: wire.JoinRefused, Code: code, Reason: reason})
	}
	switch {
	case !js.InCluster():
		pending("not_a_member", "this node is in no cluster yet")
	case j.Cluster != js.cfg.Cluster:
		refused("cluster_name", fmt.Sprintf("this cluster is named %q, not %q", js.cfg.Cluster, j.Cluster))
	case !j.Forwarded && j.Self.Incarnation != peer.Self.Incarnation:
		refused("identity", "the request names a different node than its sender")
	case j.Forwarded && !js.view.Lists(peer):
		// A forwarded join request is made on behalf of another node, so accept it only from a member.
		pending("not_a_member", NotListed)
	case j.Self.NodeID != j.Self.Incarnation.NodeID():
		refused("identity", "the node ID doesn't match the incarnation")
	case leader == 0:
		pending(reasoncode.NoLeader, "the cluster has no leader at the moment")
	case leader == js.cfg.Self.NodeID:
		js.handleAsLeader(j, reply)
	case j.Forwarded:
		pending("leadership_moved", "this node is no longer the leader")
	default:
		j.Forwarded, j.OpenPort = true, j.OpenPort || len(js.approvals.openPorts()) > 0
		js.caller.askLeader(wire.Request{Join: &j}, func(resp wire.Response, err error) {
			if err != nil || resp.Join == nil {
				pending("leader_unreachable", fmt.Sprintf("the leader %s did not respond: %v", js.view.Name(leader), err))
				return
			}
			reply(*resp.Join)
		})
	}
}

// handleAsLeader handles a join request on the leader. The node is added once its turn has come, it has responded to a
// probe, and the policy allows it to join.
func (js *joins) handleAsLeader(j wire.Join, reply func(wire.JoinReply)) {
	// If the node is already a member, it missed the response to its earlier join request. Respond again; the
	// membership doesn't change.
	if js.view.isMember(j.Self.NodeID) {
		js.addLearner(j, reply)
		return
	}
	if refusal := js.checkSameRole(j.Self); refusal != nil {
		reply(*refusal)
		return
	}
	if wait := js.rep.EnqueueJoin(j.Self.Member(cluster.Learner)); wait != nil {
		reply(wire.JoinReply{Status: wire.JoinPending, Code: wait.Code, Reason: wait.Reason, Leader: js.cfg.Self.NodeID})
		return
	}
	// Verify that the node responds at its advertised address. Both approval and the replacement of a member that has
	// lost its disk rely on the address.
	js.caller.probe(j.Self.PeerAddr, 0, CallTimeout/2, func(hello wire.Hello, err error) {
		wait := &wire.JoinReply{Status: wire.JoinPending, Code: wire.CodeUnreachable, Leader: js.cfg.Self.NodeID}
		switch {
		case err != nil:
			wait.Reason = fmt.Sprintf("the leader can't reach the node at its advertised address %s: %v", j.Self.PeerAddr, err)
		case hello.Self.Incarnation != j.Self.Incarnation:
			wait.Reason = fmt.Sprintf("another node (%s) responds at its advertised address %s", hello.Self.Name, j.Self.PeerAddr)
		default:
			js.announced.find(j.Self, func(addr string) {
				j.Self.PeerAddr = addr // the new member takes the announcement's place, and then corrects its address
				js.admit(j, reply)
			})
			return
		}
		js.rep.DequeueJoin(j.Self.NodeID)
		reply(*wait)
	})
}

// admit adds a node that has responded to the leader's probes, if the policy allows it. The check comes after the
// probes, because the policy or the membership may change while they are in flight.
func (js *joins) admit(j wire.Join, reply func(wire.JoinReply)) {
	wait := js.approvals.check(j)
	if wait == nil {
		js.addLearner(j, reply)
		return
	}
	js.rep.DequeueJoin(j.Self.NodeID)
	reply(*wait)
}

func (js *joins) addLearner(j wire.Join, reply func(wire.JoinReply)) {
	_, term := js.rep.Leader()
	c := wire.Change{
		// Requests with the same ID get the same response. Include the term in the ID, so that a later leader can
		// reconsider a refused node.
		Request: fmt.Sprintf("join-%s-%d", j.Self.Incarnation, term),
		Steps:   []wire.Step{{Op: wire.OpAdd, Member: j.Self.Member(cluster.Learner)}},
		Why:     "asked to join",
	}
	done := func(all replicated.Membership, r wire.ChangeReply) {
		reply(wire.JoinReply{
			Status: wire.JoinDone, Index: r.Index, Leader: r.Leader,
			Membership: &all, Met: js.runs.known.runs(), RestoreSeeds: js.state.RestoreSeeds,
		})
	}
	if all, ok := js.rep.JoinEarly(c); ok {
		js.addrs.record(j.Self)
		js.addrs.update()
		done(all, wire.ChangeReply{Leader: js.cfg.Self.NodeID})
		return
	}
	js.changes.propose(c, func(r wire.ChangeReply) {
		// An unknown outcome is reported as pending. The node asks again, which is safe whether or not it was added.
		out := wire.JoinReply{Status: wire.JoinPending, Code: r.Code, Reason: r.Reason, Index: r.Index, Leader: r.Leader}
		switch r.Status {
		case wire.ChangeRefused:
			out.Status = wire.JoinRefused
		case wire.ChangeApplied:
			done(js.Membership(), r)
			return
		}
		reply(out)
	})
}

// repeatOwn periodically resends this node's join request, in case a new leader doesn't know about it. It tries each
// member in turn. It is called on every tick, but acts only while the node is receiving the log without being a member;
// see [replica.Replica.JoinEarly].
func (js *joins) repeatOwn() {
	hint, timeout := js.state.Hint, js.cfg.timeouts(1)
	if js.ticks%timeout != 0 || hint == nil || hint.Policy.Or(js.cfg.Policy).MinCopies < 2 || !js.rep.Unlisted() {
		return
	}
	if to := hint.Members[js.ticks/timeout%uint64(len(hint.Members))]; to.ID != js.cfg.Self.NodeID {
		join := wire.Join{Self: js.cfg.Self, Cluster: js.cfg.Cluster, ListedOnly: js.cfg.Policy.ListedOnly}
		js.caller.call(js.view.Addr(to), to.ID, wire.Request{Join: &join}, CallTimeout, func(wire.Response, wire.Hello, error) {})
	}
}

// checkSameRole refuses a join in which a data member would replace a witness, or vice versa, and otherwise returns
// nil. Without this check, forgetting --witness would copy all data to the witness's machine.
func (js *joins) checkSameRole(node wire.Identity) *wire.JoinReply {
	old, ok := js.view.Membership.ByName(node.Name)
	if !ok || old.NodeRole.StoresData() == node.NodeRole.StoresData() {
		return nil
	}
	reason := wording.Errorf("the member %s has the role %s, and this node has the role %s; set {--role} to %[2]s, or remove that member first",
		old.Name, old.NodeRole, node.NodeRole)
	return &wire.JoinReply{Status: wire.JoinRefused, Code: "node_role", Reason: reason.Error(), Leader: js.cfg.Self.NodeID}
}
