package member

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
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

// handle responds to a node's request to be added, as [membership.PlanJoin] decides. The arguments turn and probe are
// the results of the earlier actions for this request, or nil.
func (js *joins) handle(peer wire.Hello, j wire.Join, turn *membership.JoinTurn, probe *membership.ProbeResult, reply func(wire.JoinReply)) {
	s := js.approvals.joinState(&js.view.Membership, j)
	if probe != nil {
		s.Membership = new(js.Membership()) // the view may be a tick old
	}
	s.Leader, s.Sender, s.SenderListed = js.view.Status.Leader, peer.Self.Incarnation, js.view.Lists(peer)
	s.Turn, s.Probe = turn, probe
	switch action, why := membership.PlanJoin(s, j); action {
	case membership.JoinRefuse, membership.JoinWait:
		r := wire.JoinReply{Status: wire.JoinPending, Code: why.Code, Reason: why.Text, Leader: s.Leader}
		if action == membership.JoinRefuse {
			r.Status = wire.JoinRefused
		} else if why.Code == reasoncode.NotApproved {
			js.approvals.note(j, why)
			r.Reason = why.WayOut
		}
		if probe != nil {
			js.rep.DequeueJoin(j.Self.NodeID)
		}
		reply(r)
	case membership.JoinForward:
		j.Forwarded, j.OpenPort = true, j.OpenPort || s.OpenPort
		js.caller.askLeader(wire.Request{Join: &j}, func(resp wire.Response, err error) {
			if err != nil || resp.Join == nil {
				reason := fmt.Sprintf("the leader %s did not respond: %v", js.view.Name(s.Leader), err)
				resp.Join = &wire.JoinReply{Status: wire.JoinPending, Code: "leader_unreachable", Reason: reason, Leader: s.Leader}
			}
			reply(*resp.Join)
		})
	case membership.JoinEnqueue:
		js.handle(peer, j, new(js.rep.EnqueueJoin(j.Self.Member(cluster.Learner))), nil, reply)
	case membership.JoinProbe:
		js.caller.probe(j.Self.PeerAddr, 0, CallTimeout/2, func(hello wire.Hello, err error) {
			next := func(addr string) {
				j.Self.PeerAddr = addr // a new member takes its announcement's place, and then corrects its address
				js.handle(peer, j, turn, &membership.ProbeResult{Node: hello.Self, Err: err}, reply)
			}
			if err == nil && hello.Self.Incarnation == j.Self.Incarnation {
				js.announced.find(j.Self, next)
			} else {
				next(j.Self.PeerAddr)
			}
		})
	case membership.JoinAdd:
		js.addLearner(j, reply)
	}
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
