package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
)

// spiking lets time pass until cond holds. A write is made at each tick, and every
// three seconds the disks of the given nodes take longer than the limit for one.
func (w *world) spiking(what string, ticks int, cond func() bool, slow ...*node) {
	w.t.Helper()
	for i := range ticks {
		for _, n := range slow {
			n.hung = i%30 < 12
		}
		if l := w.leader(); l != nil {
			l.proposeBytes([]byte("x"))
		}
		w.ticks(1)
		if cond() {
			return
		}
	}
	w.t.Fatalf("after %d ticks still not: %s\n%s", ticks, what, w)
}

func (w *world) role(id cluster.NodeID) cluster.Role {
	m, _ := w.leader().rep.membership.Member(id)
	return m.Role
}

// TestSingleVoterWithSlowDiskGrows: the cluster would otherwise stay on the one slow disk.
func TestSingleVoterWithSlowDiskGrows(t *testing.T) {
	w := newWorld(t, 1, 1, 3)
	l := w.elect(1)
	w.spiking("the disk has stalled", 50, func() bool { return l.rep.workers.log.stalled }, l)
	l.hung = false
	w.settle()
	w.join(2)
	w.join(3)
	w.spiking("three vote", 300, func() bool { return w.leader() != nil && w.voters() == 3 }, l)
}

// TestDeadVoterIsReplacedBesideSlowOnes: voters with slow disks still are a quorum.
func TestDeadVoterIsReplacedBesideSlowOnes(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	w.setDeadAfter(5 * time.Second)
	l := w.elect(1)
	spare := w.join(4)
	w.until("the standby is ready", w.ready(spare))
	slow := w.follower(spare)
	dead := w.follower(spare, slow)
	dead.crash()
	w.spiking("the standby votes in its place", 400, func() bool {
		return w.leader() != nil && w.role(dead.self.ID) == cluster.Learner && w.role(spare.self.ID) == cluster.Voter
	}, l, slow)
	if w.role(slow.self.ID) != cluster.Voter {
		t.Error("the voter with the slow disk, which stores all entries, was replaced")
	}
}

// TestStalledVoterIsReplacedByNextLeader: a new leader doesn't know how far the voter
// is, and gets no acknowledgement from which to learn it.
func TestStalledVoterIsReplacedByNextLeader(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	w.setDeadAfter(5 * time.Second)
	l := w.elect(1)
	spare := w.join(4)
	w.until("the standby is ready", w.ready(spare))
	bad := w.follower(spare)
	bad.hung = true
	l.proposeBytes([]byte("x"))
	w.ticks(15)
	w.elect(w.follower(spare, bad).self.ID)
	w.spiking("the standby votes in its place", 300, func() bool {
		return w.role(bad.self.ID) == cluster.Learner && w.role(spare.self.ID) == cluster.Voter
	})
}

func (w *world) setDeadAfter(d time.Duration) {
	w.policy.DeadAfter = cluster.Duration(d)
	w.restart()
}

// restart starts all nodes again, with the world's policy.
func (w *world) restart() {
	for _, id := range w.ids {
		w.nodes[id].crash()
		w.nodes[id].start()
	}
}

// ready returns whether the leader finds that a node has caught up.
func (w *world) ready(n *node) func() bool {
	return func() bool {
		return slices.ContainsFunc(w.leader().rep.planner.state().Members, func(m membership.MemberState) bool {
			return m.Member.ID == n.self.ID && m.CaughtUp
		})
	}
}
