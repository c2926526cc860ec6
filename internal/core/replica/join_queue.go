package replica

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/units"
)

// joinQueue limits how many new members catch up with a leader at the same time.
type joinQueue struct {
	*shared
	peers *peers

	waiting []joinRequest // in the order of their first requests
}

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

// EnqueueJoin puts a node that wants to join into the queue, unless it is there already, and returns its place. Nodes
// are added in the order of their first requests.
func (r *Replica) EnqueueJoin(m cluster.Member) membership.JoinTurn {
	return r.joinQueue.enqueue(m, r.changes.queue)
}

func (j *joinQueue) enqueue(m cluster.Member, queued []change) membership.JoinTurn {
	pending := slices.ContainsFunc(queued, func(c change) bool {
		added, joins := joinOf(c.c)
		return joins && added.ID == m.ID
	})
	if _, is := j.membership.Member(m.ID); is || pending || j.termStart == 0 {
		return membership.JoinTurn{}
	}
	j.prune()
	ahead := slices.IndexFunc(j.waiting, func(q joinRequest) bool { return q.member.ID == m.ID })
	if ahead >= 0 {
		j.waiting[ahead].last = j.tick
	} else if ahead = len(j.waiting); ahead < maxJoinQueue {
		j.waiting = append(j.waiting, joinRequest{member: m, first: j.tick, last: j.tick})
	}
	// Let a node in a voter zone skip ahead of queued nodes in remote zones, which may take hours to catch up.
	remote := replicated.IsRemote(j.membership.Policy, m)
	for _, q := range j.waiting[:ahead] {
		if !remote && replicated.IsRemote(j.membership.Policy, q.member) {
			ahead--
		}
	}
	return membership.JoinTurn{Newcomers: j.countNewcomers(queued, remote), Ahead: ahead}
}

// DequeueJoin removes a node from the join queue, so that an unreachable node doesn't block those behind it.
func (r *Replica) DequeueJoin(id cluster.NodeID) { r.joinQueue.dequeue(id) }

func (j *joinQueue) dequeue(id cluster.NodeID) {
	j.waiting = slices.DeleteFunc(j.waiting, func(q joinRequest) bool { return q.member.ID == id })
}

// prune removes from the join queue the nodes that have stopped repeating their request or have become
// members.
func (j *joinQueue) prune() {
	j.waiting = slices.DeleteFunc(j.waiting, func(q joinRequest) bool {
		_, is := j.membership.Member(q.member.ID)
		return is || j.tick-q.last > uint64(joinQueueTimeouts*j.cfg.ElectionTicks)
	})
}

// countNewcomers counts the learners that are still catching up with this leader, plus the nodes about to be added.
func (j *joinQueue) countNewcomers(queued []change, withRemote bool) int {
	n := 0
	for _, m := range j.membership.Members {
		if m.Role != cluster.Learner || m.ID == j.cfg.Self.ID || !withRemote && j.isRemote(m.ID) {
			continue
		}
		p := j.peers.known[m.ID]
		ticks, unseen := j.peers.silence(m.ID)
		if p == nil && !unseen || p != nil && p.caughtUp {
			continue // without a message so far, a learner of an earlier leader is probably down
		}
		// Don't count learners that have gone silent. Crashed learners never catch up, so a few of them would block all
		// joins.
		if ticks <= newcomerTimeouts*j.cfg.ElectionTicks {
			n++
		}
	}
	for _, c := range queued {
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

// why explains which nodes have to wait before they may join, if any do.
func (j *joinQueue) why(queued []change) []event.Reason {
	if j.termStart == 0 || len(j.waiting) == 0 {
		return nil
	}
	j.prune()
	newcomers := j.countNewcomers(queued, true)
	waiting := j.waiting
	waiting = waiting[min(len(waiting), max(0, membership.MaxNewcomers-newcomers)):] // the first ones may be added now
	if len(waiting) == 0 {
		return nil
	}
	var names []string
	for _, q := range waiting[:min(len(waiting), 5)] {
		names = append(names, fmt.Sprintf("%s at %s (for %s)", q.member.Name, q.member.PeerAddr, units.Span(j.millis(j.tick-q.first))))
	}
	if more := len(waiting) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return []event.Reason{diagnose.JoinsWait(max(newcomers, membership.MaxNewcomers), names, membership.MaxNewcomers)}
}
