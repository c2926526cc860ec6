package replica

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/units"
)

// namesakes is the part of a leader that decides whether a joining node may replace a member of the same name.
type namesakes struct {
	*shared
	peers *peers

	refused []namesake
}

// namesake is a joining node whose name is already taken by a member at another address.
type namesake struct {
	node   cluster.Member
	holder cluster.NodeID // the member that has the name
	last   uint64         // tick of the node's last request
}

const (
	// maxNamesakes is the maximum number of nodes that the leader reports as refused for a duplicate name.
	maxNamesakes = 16
	// namesakeTicks is how long the leader keeps reporting a join request that it refused for a duplicate name. The
	// refused node retries every 50 ticks.
	namesakeTicks = 120
)

// addSteps returns the membership steps that add a node. A node with an existing member's name may be that member with
// a wiped disk, so it is added as a replacement; package membership decides when to swap the two. But if the existing
// member may still be running, the name stays taken, and the change is refused later.
func (ns *namesakes) addSteps(add wire.Step) []wire.Step {
	all := []wire.Step{add}
	holders := slices.DeleteFunc(slices.Clone(ns.membership.Members), func(m cluster.Member) bool {
		return m.Name != add.Member.Name
	})
	// At most two members may share a name. Handle voters first, so that the learner is the one removed to make room.
	slices.SortStableFunc(holders, func(a, b cluster.Member) int {
		return falseFirst(a.Role != cluster.Voter, b.Role != cluster.Voter)
	})
	for _, m := range holders {
		silent, _ := ns.peers.silence(m.ID)
		responds := m.ID == ns.cfg.Self.ID || silent <= ns.cfg.ElectionTicks
		deadTicks := ns.policy().DeadTicks
		dead := !responds && deadTicks > 0 && silent >= deadTicks
		// The leader has reached the joining node at its address, so any member listed at that address must have lost
		// its disk.
		wiped := m.ID != ns.cfg.Self.ID && membership.AtAddressOf(add.Member, m)
		switch {
		case !wiped && !dead:
			// Keep the existing member, so that the join fails with a duplicate name. The member may just be
			// partitioned, and the joining node may have been given the same name by mistake.
			ns.note(add.Member, m)
		// A node that replaces a voter has neither its log nor its vote, so it must start as a learner under its own
		// ID. The planner swaps the two in one change, which keeps the size of the quorum.
		case m.Role == cluster.Voter:
			all[0].Member.Replaces = m.ID
		case !wiped && all[0].Member.Replaces == 0 && m.Wanted != cluster.Learner:
			// Mark the joining node as the dead learner's replacement, but keep the learner in case it returns. A
			// permanent learner is instead removed below, because only then does its replacement become a permanent
			// learner too.
			all[0].Member.Replaces = m.ID
		case !responds:
			all = append(all, wire.Step{Op: wire.OpRemove, Member: cluster.Member{ID: m.ID}})
		}
	}
	return all
}

// note records that a node was refused because an existing member holds its name. Retries emit no further events.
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

// conflictEnded reports whether a name conflict is over: the refused node has joined or given up, or the name is free.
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
		why := diagnose.NameConflictSilent(addr, holder.Name, holder.PeerAddr, units.Span(ns.millis(uint64(deadTicks))))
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
