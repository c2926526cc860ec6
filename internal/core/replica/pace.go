package replica

import (
	"cmp"

	"github.com/musterhq/muster/cluster"
)

// While the cluster is degraded, commits don't wait for the member that catches up. If writers were faster than that
// member, the missing copy would never return. So the leader appends only a third as many bytes as the member receives.
// The commands then take longer, and the window of each member makes its writers wait.

// paceAdvance is the size in bytes of the commands that a leader may append ahead of the member's progress.
const paceAdvance = 1 << 20

// pace limits a leader's commands to the progress of one member.
type pace struct {
	member cluster.NodeID // 0 if none is catching up
	match  uint64         // the member's match index at the last tick
	sent   int64          // bytes of a snapshot that the member has got
	earned int64          // bytes that become credit over the next ticks, because acknowledgements come in bursts
	credit int64          // bytes of commands that may be appended; negative after a large entry
	until  uint64         // tick at which the limit ends, unless the member makes more progress
}

// watchPace runs at each tick. It chooses the member that sets the pace, and credits the entries that it has stored.
func (r *Replica) watchPace() {
	p, d := &r.pace, r.degraded.status
	log, sized := r.storage.log.(interface{ BytesAfter(uint64) int64 })
	if r.termStart == 0 || d == nil || !sized {
		*p = pace{}
		return
	}
	// The member that sets the pace keeps that place while it seems silent: on a slow link, heartbeats arrive late.
	var best, silent cluster.NodeID
	for _, m := range r.membership.Members {
		peer := r.peers.known[m.ID]
		wanted := d.Lacks(m.ID) || m.Role == cluster.Learner && m.NodeRole.MayLead() && !r.isRemote(m.ID)
		switch {
		case !wanted || peer == nil || peer.caughtUp || r.links[m.ID].down():
		case r.hasSlowDisk(m.ID, log.BytesAfter):
		case peer.active(r.tick, r.cfg.ElectionTicks):
			if best == 0 || r.copies.stored[m.ID] > r.copies.stored[best] {
				best = m.ID
			}
		case m.ID == p.member:
			silent = m.ID
		}
	}
	best = cmp.Or(best, silent)
	switch match := r.copies.stored[best]; {
	case best != p.member:
		*p = pace{member: best, match: match}
		if c := r.peers.catchUps[best]; match > 0 && c != nil && c.advanced == r.tick {
			r.creditPace(0) // its next acknowledgement may take seconds, in which the gap would grow
		}
	case match > p.match:
		r.creditPace(log.BytesAfter(p.match) - log.BytesAfter(match))
		p.match = match
	}
	share := p.earned / int64(r.cfg.ElectionTicks)
	p.earned, p.credit = p.earned-share, min(p.credit, paceAdvance)+share
}

// hasSlowDisk reports whether a member's disk has hung on a small write, and has not recovered since. Such a member
// would not catch up however long the writers waited.
func (r *Replica) hasSlowDisk(id cluster.NodeID, bytesAfter func(index uint64) int64) bool {
	c := r.peers.catchUpOf(id)
	c.slowDisk = c.slowDisk && r.logStalled(id) > 0 || r.logHangs(id) > 0 && bytesAfter(r.copies.stored[id]) < paceAdvance
	return c.slowDisk
}

// SnapshotProgress records how many bytes of a snapshot have been sent to a member.
func (r *Replica) SnapshotProgress(to cluster.NodeID, sent int64) {
	if p := &r.pace; to == p.member {
		r.creditPace(max(0, sent-p.sent))
		p.sent = sent
	}
}

func (r *Replica) creditPace(received int64) {
	p := &r.pace
	if r.tick >= p.until {
		p.credit, p.earned = 0, paceAdvance // entries from before the limit began don't count
	}
	p.earned, p.until = p.earned+received/3, r.tick+ackLimits*r.workers.log.limit
}

// outpaces reports whether further commands must wait until the member that catches up has made more progress.
func (r *Replica) outpaces() bool { return r.pace.credit <= 0 && r.tick < r.pace.until }
