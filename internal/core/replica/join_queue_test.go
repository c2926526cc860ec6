package replica

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/replicated"
)

func newcomer(i int) cluster.Member {
	return cluster.Member{ID: cluster.NodeID(100 + i), Name: fmt.Sprintf("j%d", i), Role: cluster.Learner}
}

// leading is a replica as it is while it leads, with no learner yet.
func leading() *Replica {
	r := newReplica(Config{ElectionTicks: 10, Self: cluster.Member{ID: 1}})
	r.termStart = 1
	r.membership = replicated.Membership{Members: []cluster.Member{{ID: 1, Role: cluster.Voter}}}
	return r
}

// add makes a newcomer a learner that has not been heard yet.
func (r *Replica) add(m cluster.Member) {
	r.membership.Put(m)
	r.peers.added[m.ID] = r.tick
	r.DequeueJoin(m.ID)
}

// TestNewcomersTakeTurns: as many as may catch up at a time are let in, the
// others in the order in which they asked, when those before them have caught
// up, have not shown up, or have stopped asking.
func TestNewcomersTakeTurns(t *testing.T) {
	r := leading()
	turn := func(i int) bool { return r.EnqueueJoin(newcomer(i)).Wait() == nil }
	for i := range membership.MaxNewcomers {
		if !turn(i) {
			t.Fatalf("newcomer %d has to wait", i)
		}
		if !turn(i) {
			t.Fatalf("newcomer %d lost its turn by asking again", i)
		}
	}
	for i := membership.MaxNewcomers; i < 12; i++ {
		wait := r.EnqueueJoin(newcomer(i)).Wait()
		if wait == nil || wait.Code != "rate_limited" ||
			!strings.Contains(wait.Text, fmt.Sprintf("%d nodes that asked earlier", i-membership.MaxNewcomers)) {
			t.Fatalf("newcomer %d: %+v", i, wait)
		}
	}
	for i := range membership.MaxNewcomers {
		r.add(newcomer(i))
	}
	if turn(8) {
		t.Fatal("let in while as many as may catch up")
	}
	r.peers.known[newcomer(3).ID] = &peer{caughtUp: true}
	if turn(9) {
		t.Fatal("the second in the queue was let in before the first")
	}
	if !turn(8) {
		t.Fatal("one has caught up, and the first in the queue has to wait")
	}
	r.DequeueJoin(newcomer(8).ID) // it can't be reached
	if !turn(9) || turn(8) {
		t.Fatal("one that can't be reached must go behind the others")
	}
	r.add(newcomer(9))
	if turn(10) {
		t.Fatal("too many")
	}
	why := r.joinQueue.why(nil)
	if len(why) != 1 || !strings.Contains(why[0].Text, "waiting to join: j10") {
		t.Fatalf("why: %v", why)
	}
	// None that was added shows up: they don't keep the others waiting for ever.
	for range newcomerTimeouts*r.cfg.ElectionTicks + 1 {
		r.tick++
		turn(8)
	}
	if !turn(8) {
		t.Fatal("newcomers that don't show up hold others up")
	}
	// And those that have stopped asking are forgotten.
	r.tick += uint64(joinQueueTimeouts*r.cfg.ElectionTicks) + 1
	r.joinQueue.prune()
	if len(r.joinQueue.waiting) > 0 {
		t.Fatalf("they stopped asking: %v", r.joinQueue.waiting)
	}
}
