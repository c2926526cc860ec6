package replica

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// maxNewcomers is the number of learners that may catch up at the same time. Further
// nodes that want to join have to wait, because the leader may have to send the whole
// state to each of them.
const maxNewcomers = 8

// joinRequest is a node that waits to be added. It repeats its request regularly, and
// is dropped from the queue when it stops.
type joinRequest struct {
	member cluster.Member
	first  uint64 // tick of its first request
	last   uint64 // tick of its last request
}

const (
	// maxJoinQueue is the maximum length of the queue of nodes that wait to join. Other nodes are told to try again
	// later.
	maxJoinQueue = 4096
	// joinQueueTimeouts is the number of election timeouts after which a node that doesn't repeat its join request is
	// dropped from the queue.
	joinQueueTimeouts = 10
	// newcomerTimeouts is the number of election timeouts after which a new learner that
	// doesn't respond no longer counts as catching up.
	newcomerTimeouts = 5
)

// EnqueueJoin returns nil if a node that wants to join may be added now. Otherwise the
// node waits in a queue, and EnqueueJoin returns the response for it. Nodes are added in
// the order of their first requests.
func (r *Replica) EnqueueJoin(m cluster.Member) *wire.ChangeReply {
	pending := slices.ContainsFunc(r.changes.queue, func(c change) bool {
		added, joins := joinOf(c.c)
		return joins && added.ID == m.ID
	})
	if _, is := r.membership.Member(m.ID); is || pending || r.termStart == 0 {
		return nil
	}
	r.pruneJoinQueue()
	p := &r.peers
	ahead := slices.IndexFunc(p.joinQueue, func(q joinRequest) bool { return q.member.ID == m.ID })
	if ahead >= 0 {
		p.joinQueue[ahead].last = r.tick
	} else if ahead = len(p.joinQueue); ahead < maxJoinQueue {
		p.joinQueue = append(p.joinQueue, joinRequest{member: m, first: r.tick, last: r.tick})
	}
	// A node that joins in the voter zones doesn't queue behind nodes outside them, which may take hours to catch up.
	remote := r.membership.Policy.IsRemote(m)
	for _, q := range p.joinQueue[:ahead] {
		if !remote && r.membership.Policy.IsRemote(q.member) {
			ahead--
		}
	}
	newcomers := r.countNewcomers(remote)
	if newcomers+ahead < maxNewcomers {
		return nil
	}
	reason := fmt.Sprintf("%d new members are catching up, which is the maximum; %d nodes that asked earlier come first",
		max(newcomers, maxNewcomers), ahead-max(0, maxNewcomers-newcomers))
	return &wire.ChangeReply{Status: wire.ChangePending, Code: event.CodeRateLimited, Reason: reason}
}

// DequeueJoin removes a node from the queue of nodes that wait to join. A node that can't be reached loses its place
// that way, and doesn't block the others.
func (r *Replica) DequeueJoin(id cluster.NodeID) {
	r.peers.joinQueue = slices.DeleteFunc(r.peers.joinQueue, func(q joinRequest) bool { return q.member.ID == id })
}

// pruneJoinQueue removes from the join queue the nodes that have stopped repeating their request or have become
// members.
func (r *Replica) pruneJoinQueue() {
	r.peers.joinQueue = slices.DeleteFunc(r.peers.joinQueue, func(q joinRequest) bool {
		_, is := r.membership.Member(q.member.ID)
		return is || r.tick-q.last > uint64(joinQueueTimeouts*r.cfg.ElectionTicks)
	})
}

// countNewcomers returns the number of learners that have not caught up with this
// leader, and of nodes that are about to be added.
func (r *Replica) countNewcomers(withRemote bool) int {
	n := 0
	for _, m := range r.membership.Members {
		if m.Role != cluster.Learner || m.ID == r.cfg.Self.ID || !withRemote && r.isRemote(m.ID) {
			continue
		}
		p := r.peers.known[m.ID]
		ticks, unseen := r.peers.silence(m.ID, r.tick)
		if p == nil && !unseen || p != nil && p.caughtUp {
			continue // without a message so far, a learner of an earlier leader is probably down
		}
		// A learner that crashed after joining never catches up. If it kept counting, a few of them would block all
		// joins.
		if ticks <= newcomerTimeouts*r.cfg.ElectionTicks {
			n++
		}
	}
	for _, c := range r.changes.queue {
		for _, s := range c.c.Steps {
			if s.Op == wire.OpAdd {
				n++
			}
		}
	}
	return n
}

func joinOf(c wire.Change) (cluster.Member, bool) {
	if len(c.Steps) == 1 && c.Steps[0].Op == wire.OpAdd {
		return c.Steps[0].Member, true
	}
	return cluster.Member{}, false
}

// whyJoinsWait explains which nodes have to wait before they may join, if any do.
func (r *Replica) whyJoinsWait() []event.Reason {
	if r.termStart == 0 || len(r.peers.joinQueue) == 0 {
		return nil
	}
	r.pruneJoinQueue()
	newcomers := r.countNewcomers(true)
	waiting := r.peers.joinQueue
	waiting = waiting[min(len(waiting), max(0, maxNewcomers-newcomers)):] // the first ones may be added now
	if len(waiting) == 0 {
		return nil
	}
	var names []string
	for _, q := range waiting[:min(len(waiting), 5)] {
		names = append(names, fmt.Sprintf("%s at %s (for %s)", q.member.Name, q.member.PeerAddr, event.Span(r.millis(r.tick-q.first))))
	}
	if more := len(waiting) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return []event.Reason{diagnose.JoinsWait(max(newcomers, maxNewcomers), names, maxNewcomers)}
}
