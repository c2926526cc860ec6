package member

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// changes handles requests to change the membership. It proposes them if this member leads, and forwards them otherwise.
type changes struct {
	*shared
	caller    *caller
	addrs     *addressBook
	approvals *approvals

	replies  map[uint64]func(wire.ChangeReply) // callbacks of the proposed changes, by token
	updating bool                              // a request of updateOwnEntry is in flight
	nextPeer int                               // selects the member that updateOwnEntry asks if no leader is known
}

// Change makes a membership change. If this member doesn't lead, it forwards the request to
// the leader once. It calls reply once, when the change is applied, or never if the node
// ends. A request may be repeated with the same request ID, and gets the same response.
func (m *Member) Change(c wire.Change, reply func(wire.ChangeReply)) { m.changes.request(c, reply) }

// request implements [Member.Change].
func (ch *changes) request(c wire.Change, reply func(wire.ChangeReply)) {
	if err := c.CheckSize(); err != nil {
		reply(wire.ChangeReply{Status: wire.ChangeRefused, Code: reasoncode.Invalid, Reason: err.Error()})
		return
	}
	leader := ch.view.Status.Leader
	reply = ch.approvals.holdJoins(c, reply)
	switch {
	case ch.failed || !ch.InCluster():
		reply(wire.ChangeReply{Status: wire.ChangePending, Code: "not_a_member", Reason: "this node is in no cluster yet"})
	case leader == ch.cfg.Self.NodeID && len(c.Steps) == 1 && c.Steps[0].Op == wire.OpTransfer:
		ch.transfer(c, reply)
	case leader == ch.cfg.Self.NodeID && len(c.Steps) == 1 && c.Steps[0].Op == wire.OpRemove:
		ch.probeBeforeRemoval(c.Steps[0].Member.ID, func() { ch.propose(c, reply) })
	case leader == ch.cfg.Self.NodeID && standsDown(c) != 0:
		ch.probeAndStandDown(c, reply)
	case leader == ch.cfg.Self.NodeID:
		ch.propose(c, reply)
	case leader == 0 || c.Forwarded:
		reply(wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.NoLeader,
			Reason: "the cluster has no leader at the moment", Leader: leader})
	default:
		c.Forwarded = true
		ch.caller.askLeader(wire.Request{Change: &c}, func(resp wire.Response, err error) {
			if err != nil || resp.Change == nil {
				// Report an unknown outcome: the leader may have made the change, and only its response was lost.
				reply(wire.ChangeReply{Status: wire.ChangeUnknown, Code: "leader_unreachable",
					Reason: fmt.Sprintf("the leader %s did not respond: %v", ch.view.Name(leader), err), Leader: leader})
				return
			}
			reply(*resp.Change)
		})
	}
}

func (ch *changes) propose(c wire.Change, reply func(wire.ChangeReply)) {
	ch.token++
	ch.replies[ch.token] = reply
	ch.rep.Change(ch.token, c)
}

// finish passes the result of a proposed change to its callback.
func (ch *changes) finish(token uint64, result wire.ChangeReply) {
	if reply := ch.replies[token]; reply != nil {
		delete(ch.replies, token)
		reply(result)
	}
}

// probeBeforeRemoval probes the other members if the member to remove is a voter, and then calls done. A member that
// has failed still counts as active for an election timeout, and a removal that relied on its vote would leave the
// cluster without a quorum.
func (ch *changes) probeBeforeRemoval(id cluster.NodeID, done func()) {
	gone, _ := ch.view.Membership.Known(id)
	ch.probeMembers(func(o cluster.MemberStatus) bool {
		return gone.Role == cluster.Voter && o.Active && o.ID != gone.ID
	}, func(bool) { done() })
}

// probeMembers probes each other member for which selected returns true, and then calls done. Members that don't
// respond are marked unreachable. Learners outside the voter zones are skipped, because no change relies on them.
func (ch *changes) probeMembers(selected func(cluster.MemberStatus) bool, done func(allRespond bool)) {
	pending, allRespond := 0, true
	for _, o := range ch.rep.Status().Members {
		if o.ID == ch.cfg.Self.NodeID || replicated.IsRemote(ch.view.Membership.Policy, o.Member) || !selected(o) {
			continue
		}
		pending++
		ch.caller.probe(ch.view.Addr(o.Member), o.ID, CallTimeout/2, func(_ wire.Hello, err error) {
			if err != nil {
				allRespond = false
				// Mark the member unreachable, so that the membership change doesn't rely on it.
				ch.rep.Unreachable(o.ID)
			}
			if pending--; pending == 0 {
				done(allRespond)
			}
		})
	}
	if pending == 0 {
		done(true)
	}
}

// Forecast returns the membership changes that this leader plans; see
// [replica.Replica.Forecast].
func (m *Member) Forecast(suppose string) (event.Forecast, error) {
	if !m.InCluster() {
		return event.Forecast{}, replica.ErrNotLeader
	}
	return m.rep.Forecast(suppose)
}

// TransferLeadership begins a transfer of leadership to the voter with the given ID or, if
// the ID is 0, to the voter with the longest log. [Member.InCluster] must be true.
func (m *Member) TransferLeadership(to cluster.NodeID) wire.ChangeReply {
	return m.rep.TransferReply(to)
}

// transfer handles a request to transfer leadership. A standby target must be promoted first. In that case transfer
// probes the members, so that the promotion doesn't rely on one that has just failed.
func (ch *changes) transfer(c wire.Change, reply func(wire.ChangeReply)) {
	to := c.Steps[0].Member.ID
	if !ch.rep.IsStandby(to) {
		reply(ch.rep.TransferReply(to))
		return
	}
	ch.probeMembers(func(o cluster.MemberStatus) bool {
		return o.Active && (o.ID == to || o.Role == cluster.Voter)
	}, func(bool) { ch.propose(c, reply) })
}

// updateOwnEntry requests an update of this member's own membership entry, such as a new address. If the leader has
// moved too, the two may be unable to find each other. So while no leader is known, each call asks a different peer to
// forward the request.
func (ch *changes) updateOwnEntry(c wire.Change) {
	if ch.updating {
		return
	}
	ch.updating = true
	done := func(r wire.ChangeReply) {
		ch.updating = false
		if r.Status == wire.ChangeRefused {
			ch.runtime.Warn("this member's new name or addresses were refused by the cluster, which keeps the old ones",
				errors.New(r.Reason))
		}
	}
	peers := ch.addrs.peers()
	if ch.view.Status.Leader != 0 || len(peers) == 0 {
		ch.request(c, done)
		return
	}
	ch.nextPeer++
	other := slices.Sorted(maps.Keys(peers))[ch.nextPeer%len(peers)]
	ch.caller.call(peers[other], other, wire.Request{Change: &c}, CallTimeout, func(resp wire.Response, _ wire.Hello, _ error) {
		var r wire.ChangeReply
		if resp.Change != nil {
			r = *resp.Change
		}
		done(r)
	})
}

// standsDown returns the ID of the stopping voter if c hands its vote to a learner, and 0 otherwise. Such a change has
// two forms. Normally it is an OpStandDown, and the leader picks the learner. A sole voter sends an explicit
// promotion and demotion instead.
func standsDown(c wire.Change) cluster.NodeID {
	switch s := c.Steps; {
	case len(s) == 1 && s[0].Op == wire.OpStandDown:
		return s[0].Member.ID
	case len(s) == 2 && s[0].Op == wire.OpPromote && s[1].Op == wire.OpDemote:
		return s[1].Member.ID
	}
	return 0
}

// probeAndStandDown proposes c, which replaces a stopping voter with a learner. It probes the members first to avoid
// promoting a learner that has just failed, which would cost the quorum at the next step of a rolling restart.
func (ch *changes) probeAndStandDown(c wire.Change, reply func(wire.ChangeReply)) {
	chosen := c.Steps[0].Op == wire.OpPromote
	ch.probeMembers(func(o cluster.MemberStatus) bool {
		if chosen {
			return o.ID == c.Steps[0].Member.ID // a new leader may not know yet that it is active
		}
		return o.Active && o.ID != standsDown(c)
	}, func(allRespond bool) {
		if !allRespond { // let the planner choose among the others
			c.Steps = standDownSteps(standsDown(c))
		}
		ch.propose(c, reply)
	})
}
