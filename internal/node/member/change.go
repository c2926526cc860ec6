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
)

// Change makes a membership change. If this member doesn't lead, it forwards the request to
// the leader once. It calls reply once, when the change is applied, or never if the node
// ends. A request may be repeated with the same request ID, and gets the same response.
func (m *Member) Change(c wire.Change, reply func(wire.ChangeReply)) {
	leader := m.view.Status.Leader
	reply = m.holdJoins(c, reply)
	switch {
	case m.failed || !m.InCluster():
		reply(wire.ChangeReply{Status: wire.ChangePending, Code: "not_a_member", Reason: "this node is in no cluster yet"})
	case leader == m.cfg.Self.NodeID && len(c.Steps) == 1 && c.Steps[0].Op == wire.OpTransfer:
		m.transfer(c, reply)
	case leader == m.cfg.Self.NodeID && len(c.Steps) == 1 && c.Steps[0].Op == wire.OpRemove:
		m.probeBeforeRemoval(c.Steps[0].Member.ID, func() { m.change(c, reply) })
	case leader == m.cfg.Self.NodeID && standsDown(c) != 0:
		m.probeAndStandDown(c, reply)
	case leader == m.cfg.Self.NodeID:
		m.change(c, reply)
	case leader == 0 || c.Forwarded:
		reply(wire.ChangeReply{Status: wire.ChangePending, Code: event.CodeNoLeader,
			Reason: "the cluster has no leader at the moment", Leader: leader})
	default:
		c.Forwarded = true
		m.askLeader(wire.Request{Change: &c}, func(resp wire.Response, err error) {
			if err != nil || resp.Change == nil {
				// Only the response may have been lost, so the leader may have made the change. That is no refusal.
				reply(wire.ChangeReply{Status: wire.ChangeUnknown, Code: "leader_unreachable",
					Reason: fmt.Sprintf("the leader %s did not respond: %v", m.view.Name(leader), err), Leader: leader})
				return
			}
			reply(*resp.Change)
		})
	}
}

func (m *Member) change(c wire.Change, reply func(wire.ChangeReply)) {
	m.token++
	m.changeReplies[m.token] = reply
	m.rep.Change(m.token, c)
}

// probeBeforeRemoval checks which members respond now if the given member is a voter, and
// then calls done. A member that has failed still counts as active for an election timeout.
// A removal that relied on its vote would leave the cluster without a quorum.
func (m *Member) probeBeforeRemoval(id cluster.NodeID, done func()) {
	gone, _ := m.view.Membership.Known(id)
	m.probeMembers(func(o cluster.MemberStatus) bool {
		return gone.Role == cluster.Voter && o.Active && o.ID != gone.ID
	}, func(bool) { done() })
}

// probeMembers sends a request to each other member for which selected returns true, and then
// calls done. A member that doesn't respond counts as silent from then on. Remote members are
// skipped, because no change counts on them.
func (m *Member) probeMembers(selected func(cluster.MemberStatus) bool, done func(allRespond bool)) {
	pending, allRespond := 0, true
	for _, o := range m.rep.Status().Members {
		if o.ID == m.cfg.Self.NodeID || m.view.Membership.Policy.IsRemote(o.Member) || !selected(o) {
			continue
		}
		pending++
		probe := wire.Request{Probe: &wire.Probe{}}
		m.call(m.view.Addr(o.Member), o.ID, probe, CallTimeout/2, func(_ wire.Response, _ wire.Hello, err error) {
			if err != nil {
				allRespond = false
				// The planner runs after the last probe, and must not count on this member.
				m.rep.Unreachable(o.ID)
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

// CheckPolicy calls [replica.Replica.CheckPolicy], or returns nil if this node is in no cluster.
func (m *Member) CheckPolicy(edits map[string]string) error {
	if !m.InCluster() {
		return nil
	}
	return m.rep.CheckPolicy(edits)
}

// TransferLeadership begins a transfer of leadership to the voter with the given ID or, if
// the ID is 0, to the voter with the longest log. [Member.InCluster] must be true.
func (m *Member) TransferLeadership(to cluster.NodeID) wire.ChangeReply {
	return m.rep.TransferReply(to)
}

// transfer handles a request to transfer leadership. If the target is a standby, it has to be promoted
// first. The promotion must not count on a member that has just failed, so transfer checks which members respond.
func (m *Member) transfer(c wire.Change, reply func(wire.ChangeReply)) {
	to := c.Steps[0].Member.ID
	if !m.rep.IsStandby(to) {
		reply(m.TransferLeadership(to))
		return
	}
	m.probeMembers(func(o cluster.MemberStatus) bool {
		return o.Active && (o.ID == to || o.Role == cluster.Voter)
	}, func(bool) { m.change(c, reply) })
}

// updateOwnEntry asks for a change of this member's own entry in the membership. If no
// leader is known, it asks the other members, one after the other, to forward the request:
// if the leader has a new address too, the two may not find each other.
func (m *Member) updateOwnEntry(c wire.Change) {
	if m.updating {
		return
	}
	m.updating = true
	done := func(r wire.ChangeReply) {
		m.updating = false
		if r.Status == wire.ChangeRefused {
			m.runtime.Warn("this member's new name or addresses were refused by the cluster, which keeps the old ones",
				errors.New(r.Reason))
		}
	}
	peers := m.peers()
	if m.view.Status.Leader != 0 || len(peers) == 0 {
		m.Change(c, done)
		return
	}
	m.nextPeer++
	other := slices.Sorted(maps.Keys(peers))[m.nextPeer%len(peers)]
	m.call(peers[other], other, wire.Request{Change: &c}, CallTimeout, func(resp wire.Response, _ wire.Hello, _ error) {
		var r wire.ChangeReply
		if resp.Change != nil {
			r = *resp.Change
		}
		done(r)
	})
}

// standsDown returns the voter that gives its vote to a learner in c because it stops, or 0. Usually the leader chooses
// the learner. A former leader may have chosen it already, if it was the only voter or runs an earlier release.
func standsDown(c wire.Change) cluster.NodeID {
	switch s := c.Steps; {
	case len(s) == 1 && s[0].Op == wire.OpStandDown:
		return s[0].Member.ID
	case len(s) == 2 && s[0].Op == wire.OpPromote && s[1].Op == wire.OpDemote:
		return s[1].Member.ID
	}
	return 0
}

// probeAndStandDown checks which members respond now, and then makes the change c, in which a stopping voter gives
// its vote away. If a learner that has just failed got the vote, the voter would return without one, and the
// next step of a rolling restart would cost the quorum.
func (m *Member) probeAndStandDown(c wire.Change, reply func(wire.ChangeReply)) {
	chosen := c.Steps[0].Op == wire.OpPromote
	m.probeMembers(func(o cluster.MemberStatus) bool {
		if chosen {
			return o.ID == c.Steps[0].Member.ID // a new leader may not know yet that it is active
		}
		return o.Active && o.ID != standsDown(c)
	}, func(allRespond bool) {
		if !allRespond { // let the planner choose among the others
			c.Steps = standDownSteps(standsDown(c))
		}
		m.change(c, reply)
	})
}
