package sim

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/history"
)

// TestLeaderWhoseDiskStalls: a leader whose disk neither writes nor fails is replaced
// about as fast as one that died, and can lead again once its disk works.
func TestLeaderWhoseDiskStalls(t *testing.T) {
	for seed := range uint64(depth.Pick(4, 10)) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, seed, 3).formed()
			old := s.leader()
			s.write(old.node)
			old.node.disk.stalled = true
			began := s.now
			stuck := s.begin(old.node, history.Put)
			s.until("another leads", func() bool { l := s.leader(); return l != nil && l != old && s.led() == "" })
			if took := s.now - began; took > 3*second {
				s.stop("it took %d ms", took/millisecond)
			}
			s.write(s.leader().node)
			if stuck.over && stuck.op.Fate == history.Happened {
				s.stop("a write was acknowledged by a member that can't store it")
			}
			term := s.leader().view.Status.Term
			s.pass(20 * second)
			if l := s.leader(); l == old || l.view.Status.Term != term {
				s.stop("%s leads in term %d: the member whose disk stalls disturbs the others, who had a leader in term %d", l, l.view.Status.Term, term)
			}
			s.end()
		})
	}
}

// TestFollowerDiskStalls: a voter that stores nothing gives its vote to a standby,
// although it answers.
func TestFollowerDiskStalls(t *testing.T) {
	s := newScene(t, 1, 3).formed()
	spare := s.join()
	s.until("the fourth is on standby", func() bool { return s.role(spare) == cluster.Learner && s.settled() == "" })
	bad := s.nodes[0]
	if s.leader().node == bad {
		bad = s.nodes[1]
	}
	bad.disk.stalled = true
	s.until("the standby votes in its place", func() bool {
		s.write(spare)
		return s.role(spare) == cluster.Voter && s.role(bad) == cluster.Learner
	})
	s.end()
}

// TestAllDisksSlow: if all disks are slow enough to count as stalled, no member would be a better leader. Writes are
// slow, but must succeed.
func TestAllDisksSlow(t *testing.T) {
	for seed := range uint64(5) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, seed, 3).formed()
			for _, n := range s.nodes {
				n.disk.slow = 1200 * millisecond
			}
			l := s.leader()
			for range 5 {
				s.write(l.node)
			}
			if s.leader() != l {
				s.stop("%s leads instead, whose disk is as slow", s.leader())
			}
			s.end()
		})
	}
}
