package member

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// handOver transfers a stopping member's leadership and voter role to other members.
type handOver struct {
	*shared
	caller  *caller
	changes *changes

	tellAt   uint64 // tick from which the member tells its peers again that it stops
	attempts int    // calls of HandOver
	wasAlone bool   // the member was the only voter at one of these calls
}

// HandOver makes one attempt to transfer a stopping member's leadership and vote. The caller retries until the reply is
// ChangeRefused, which means that nothing is left to do or wait for.
func (m *Member) HandOver(reply func(wire.ChangeReply)) { m.handOver.attempt(reply) }

// attempt implements [Member.HandOver].
func (h *handOver) attempt(reply func(wire.ChangeReply)) {
	if h.failed || !h.InCluster() {
		reply(wire.ChangeReply{Status: wire.ChangeRefused, Code: "not_a_member"})
		return
	}
	self := h.cfg.Self.NodeID
	h.announceStop()
	h.attempts++
	membership := h.rep.Membership()
	voters := membership.Voters()
	h.wasAlone = h.wasAlone || slices.Equal(voters, []cluster.NodeID{self})
	c := wire.Change{Request: fmt.Sprintf("stop-%s-%d-%d", self, h.cfg.Epoch, h.attempts), Steps: standDownSteps(self), Why: "it stops"}
	switch i := slices.Index(voters, self); {
	case h.wasAlone && i >= 0 && len(voters) == 2:
		// This member was the only voter, and an earlier attempt has promoted a second voter to replace it. Now ask for
		// this member's demotion explicitly, because the leader would otherwise keep both voters.
		successor := cluster.Member{ID: voters[1-i]}
		c.Steps = []wire.Step{{Op: wire.OpPromote, Member: successor}, {Op: wire.OpDemote, Member: cluster.Member{ID: self}}}
		h.changes.request(c, reply)
	case h.rep.TransferBeforeStop():
		reply(wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.IsLeader, Reason: "no other voter has taken over"})
	case h.rep.MayStandDown():
		h.changes.request(c, reply)
	default:
		reply(wire.ChangeReply{Status: wire.ChangeRefused, Code: reasoncode.NoStandby})
	}
}

// announceStop tells all other members that this one is about to stop, at most once in an election timeout. Telling the
// leader is not enough: if it stops too, the next leader would promote this member again.
func (h *handOver) announceStop() {
	if h.ticks < h.tellAt {
		return
	}
	h.tellAt = h.ticks + h.cfg.timeouts(1)
	for _, o := range h.view.Membership.Members {
		if o.ID != h.cfg.Self.NodeID {
			h.caller.call(h.view.Addr(o), o.ID, wire.Request{Probe: &wire.Probe{Stopping: true}}, CallTimeout, func(wire.Response, wire.Hello, error) {})
		}
	}
}

func standDownSteps(id cluster.NodeID) []wire.Step {
	return []wire.Step{{Op: wire.OpStandDown, Member: cluster.Member{ID: id}}}
}
