package replica

import (
	"cmp"

	"github.com/musterhq/muster/cluster"
)

// This file throttles writes when a lagging member leaves the cluster with fewer copies of each write than usual. If
// clients wrote faster than that member receives the log, it would never catch up. So the leader appends at a third of
// the member's receive rate. Commands then take longer, and each member's limit on in-flight commands slows its clients
// down.

// paceAdvance is the burst of commands, in bytes, that a leader may append while it throttles writes for a lagging
// member.
const paceAdvance = 1 << 20

// pace throttles a leader's writes while they are on fewer disks than usual, so that a lagging member can catch up.
type pace struct {
	*shared
	links    links
	peers    *peers
	degraded *degraded

	paceLimit
}

// paceLimit throttles the leader while a member catches up. The member's progress earns the leader credit to append
// more commands.
type paceLimit struct {
	member cluster.NodeID // 0 if none is catching up
	match  uint64         // the member's match index at the last tick
	sent   int64          // bytes of a snapshot that the member has got
	earned int64          // bytes that become credit over the next ticks, because acknowledgements come in bursts
	credit int64          // bytes of commands that may be appended; negative after a large entry
	until  uint64         // tick at which the limit ends, unless the member makes more progress
}

// watch picks a lagging follower, and throttles the leader's writes so that the follower can catch up. It runs on every
// tick. The more the follower has stored since the last tick, the more the leader may append.
func (p *pace) watch() {
	d := p.degraded.status
	log, sized := p.storage.log.(interface{ BytesAfter(uint64) int64 })
	if p.termStart == 0 || d == nil || !sized {
		p.paceLimit = paceLimit{}
		return
	}
	// If no lagging member responds, keep the one chosen before: on a slow connection, heartbeats arrive late.
	var best, silent cluster.NodeID
	for _, m := range p.membership.Members {
		peer := p.peers.known[m.ID]
		wanted := d.Lacks(m.ID) || m.Role == cluster.Learner && m.NodeRole.MayLead() && !p.isRemote(m.ID)
		switch {
		case !wanted || peer == nil || peer.caughtUp || p.links[m.ID].down():
		case p.hasSlowDisk(m.ID, log.BytesAfter):
		case peer.active(p.tick, p.cfg.ElectionTicks):
			if best == 0 || p.peers.stored[m.ID] > p.peers.stored[best] {
				best = m.ID
			}
		case m.ID == p.member:
			silent = m.ID
		}
	}
	best = cmp.Or(best, silent)
	switch match := p.peers.stored[best]; {
	case best != p.member:
		p.paceLimit = paceLimit{member: best, match: match}
		if c := p.peers.catchUps[best]; match > 0 && c != nil && c.advanced == p.tick {
			p.earn(0) // its next acknowledgement may take seconds, in which the gap would grow
		}
	case match > p.match:
		p.earn(log.BytesAfter(p.match) - log.BytesAfter(match))
		p.match = match
	}
	share := p.earned / int64(p.cfg.ElectionTicks)
	p.earned, p.credit = p.earned-share, min(p.credit, paceAdvance)+share
}

// hasSlowDisk reports whether a member's disk has hung on a small write, and has not recovered since. Such a member
// would not catch up however long the writers waited.
func (p *pace) hasSlowDisk(id cluster.NodeID, bytesAfter func(index uint64) int64) bool {
	c := p.peers.catchUpOf(id)
	c.slowDisk = c.slowDisk && p.peers.logStalled(id) > 0 ||
		p.peers.logHangs(id) > 0 && bytesAfter(p.peers.stored[id]) < paceAdvance
	return c.slowDisk
}

// SnapshotProgress records how many bytes of a snapshot have been sent to a member.
func (r *Replica) SnapshotProgress(to cluster.NodeID, sent int64) { r.pace.noteSnapshot(to, sent) }

func (p *pace) noteSnapshot(to cluster.NodeID, sent int64) {
	if to == p.member {
		p.earn(max(0, sent-p.sent))
		p.sent = sent
	}
}

func (p *pace) earn(received int64) {
	if p.tick >= p.until {
		p.credit, p.earned = 0, paceAdvance // entries from before the limit began don't count
	}
	p.earned, p.until = p.earned+received/3, p.tick+ackLimits*p.stallTicks
}

// exceeded reports whether new commands must wait for the lagging member to make more progress.
func (p *pace) exceeded() bool { return p.credit <= 0 && p.tick < p.until }
