package replica

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// namesakes decides on a leader whether a joining node may replace the member that has the same name.
type namesakes struct {
	*shared
	peers *peers

	refused []namesake
}

// namesake is a node that asks to join with the name of a member at another address.
type namesake struct {
	node   cluster.Member
	holder cluster.NodeID // the member that has the name
	last   uint64         // tick of the node's last request
}

const (
	// maxNamesakes limits how many nodes a leader reports as refused because a member has their name.
	maxNamesakes = 16
	// namesakeTicks is how long a leader reports a node that it has refused because a member has its name, counted
	// from the node's last request. Such a node asks again every 50 ticks.
	namesakeTicks = 120
)

// addSteps returns the steps that add a node. If a member has the node's name, the node may
// be that member with an empty disk. It is then added as the member's replacement, and package
// membership decides when it takes the member's place. If the member may still be running, its
// name remains taken, and the change is later refused.
func (ns *namesakes) addSteps(add wire.Step) []wire.Step {
	all := []wire.Step{add}
	holders := slices.DeleteFunc(slices.Clone(ns.membership.Members), func(m cluster.Member) bool {
		return m.Name != add.Member.Name
	})
	// Handle voters first. At most two members may share a name, so if two do already, the learner is removed.
	slices.SortStableFunc(holders, func(a, b cluster.Member) int {
		return falseFirst(a.Role != cluster.Voter, b.Role != cluster.Voter)
	})
	for _, m := range holders {
		silent, _ := ns.peers.silence(m.ID)
		responds := m.ID == ns.cfg.Self.ID || silent <= ns.cfg.ElectionTicks
		deadTicks := ns.policy().DeadTicks
		dead := !responds && deadTicks > 0 && silent >= deadTicks
		// A member at the joining node's address has lost its disk: the leader has reached the new node there.
		wiped := m.ID != ns.cfg.Self.ID && membership.AtAddressOf(add.Member, m)
		switch {
		case !wiped && !dead:
			// Keep the member, so that the join is refused for its duplicate name. The member may only be cut off, and
			// the joining node may have its name by mistake.
			ns.note(add.Member, m)
		// A node that replaces a voter has neither its log nor its vote, so it must start as a learner under its own
		// ID. The planner swaps the two in one change, which keeps the size of the quorum.
		case m.Role == cluster.Voter:
			all[0].Member.Replaces = m.ID
		case !wiped && all[0].Member.Replaces == 0 && m.Wanted != cluster.Learner:
			// Mark the joining node as the replacement of the dead learner m, but keep m, which may still return. If m
			// must never be promoted, the next case removes it instead: the joining node inherits that restriction only
			// from a removed member.
			all[0].Member.Replaces = m.ID
		case !responds:
			all = append(all, wire.Step{Op: wire.OpRemove, Member: cluster.Member{ID: m.ID}})
		}
	}
	return all
}

// note records that node is refused because holder has its name. Repeated requests
// cause only one event.
func (ns *namesakes) note(node, holder cluster.Member) {
	ns.refused = slices.DeleteFunc(ns.refused, ns.conflictEnded)
	n := namesake{node: node, holder: holder.ID, last: ns.tick}
	i := slices.IndexFunc(ns.refused, func(o namesake) bool {
		return o.node.PeerAddr == node.PeerAddr && o.holder == holder.ID
	})
	switch {
	case i >= 0:
		ns.refused[i] = n
	case len(ns.refused) < maxNamesakes:
		ns.refused = append(ns.refused, n)
		ns.event(event.NameConflict{Name: node.Name, Addr: node.PeerAddr, Member: holder.ID, MemberAddr: holder.PeerAddr})
	}
}

// conflictEnded reports whether a node that was refused because a member had its name has joined or stopped asking,
// or whether the name is free now.
func (ns *namesakes) conflictEnded(n namesake) bool {
	_, joined := ns.membership.Member(n.node.ID)
	holder, _ := ns.membership.Member(n.holder)
	return joined || holder.Name != n.node.Name || ns.tick-n.last > namesakeTicks
}

// why returns a reason for each node that is refused because of its name.
func (ns *namesakes) why() []event.Reason {
	var out []event.Reason
	for _, n := range ns.refused {
		if ns.termStart == 0 || ns.conflictEnded(n) {
			continue
		}
		holder, _ := ns.membership.Member(n.holder)
		addr, deadTicks := n.node.PeerAddr, ns.policy().DeadTicks
		why := diagnose.NameConflictSilent(addr, holder.Name, holder.PeerAddr, event.Span(ns.millis(uint64(deadTicks))))
		switch {
		case holder.ID == ns.cfg.Self.ID || ns.peers.responds(holder.ID):
			why = diagnose.NameConflict(addr, holder.Name, holder.PeerAddr)
		case deadTicks == 0:
			why = diagnose.NameConflictNever(addr, holder.Name, holder.PeerAddr, holder.ID)
		}
		out = append(out, diagnose.About(n.node.ID, addr, why))
	}
	return out
}
