package sim

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
)

// These tests reproduce bugs that random simulations have found.

// A member is down while two nodes join, and one of them becomes the leader. When the member returns, it must respond
// to a leader that is not yet in its membership.
func TestAwayWhileTheLeaderJoined(t *testing.T) {
	s := newScene(t, 20, 5).formed()
	late, first := s.nodes[4], s.nodes[0]
	late.kill()
	n := s.join()
	s.join() // voters come in pairs
	s.until("both stand by", func() bool { return len(s.checker.latest.Members) == 7 && n.proc.view.Status.Applied > 0 })
	s.remove(first.inc.NodeID(), first.host)
	s.until("it votes", func() bool { return s.role(n) == cluster.Voter })
	s.until("it leads", func() bool {
		l := s.leader()
		if l != nil && l.node != n && s.ops.waiting() == 0 {
			s.ops.transfer(l, n.inc.NodeID(), n.host)
		}
		return l != nil && l.node == n
	})
	late.start()
	s.until("the one that was away has caught up", func() bool { return late.proc.view.Status.Applied == s.checker.committed() })
	s.end()
}

// Five machines that each expect three founders are partitioned for a while. Three of them create the cluster, and
// the other two join it.
func TestFoundWithWhomTheyMeet(t *testing.T) {
	s := newScene(t, 30, 5)
	s.plan.expect = 3
	for _, n := range s.nodes {
		n.mode = formation.Dynamic
	}
	for _, a := range s.nodes[:3] {
		for _, b := range s.nodes[3:] {
			s.net.separate(a, b)
		}
	}
	s.startAll()
	s.pass(3 * second)
	clear(s.net.cut)
	s.until("all are in a cluster", func() bool { return s.settled() == "" })
	s.end()
}

// A node is added, but the response is lost, and the only address that it knows is gone for good. It must complete
// its join through the members that dial it.
func TestAdmittedAndItsSeedIsGone(t *testing.T) {
	s := newScene(t, 21, 3).formed()
	gone := s.leader().node
	n := s.add(formation.JoinOnly, []string{gone.host})
	s.deafWhenAdded(n)
	s.until("it was admitted and doesn't know it", func() bool { return s.role(n) != 0 && !n.proc.m.InCluster() })
	id := gone.inc.NodeID()
	gone.kill()
	gone.gone = true
	n.kill() // with it goes what it had learnt
	n.resume()
	n.start()
	s.remove(id, gone.host)
	s.until("it is a member", func() bool { return n.proc.m.InCluster() })
	s.end()
}

// deafWhenAdded starts a node, and cuts it off as soon as the cluster has added it.
func (s *scene) deafWhenAdded(n *node) {
	n.start()
	s.onMoment = func(at moment, _ *process) {
		if at == onAdded {
			s.onMoment = nil
			n.pause(sceneTime)
		}
	}
}

// A node is added and removed before it learns of either. It must learn of its removal, and stop asking to join.
func TestRemovedBeforeItJoined(t *testing.T) {
	s := newScene(t, 22, 3).formed()
	n := s.add(formation.JoinOnly, s.hosts())
	s.deafWhenAdded(n)
	s.until("it was admitted and doesn't know it", func() bool { return s.role(n) != 0 && !n.proc.m.InCluster() })
	n.kill()
	n.resume()
	s.remove(n.inc.NodeID(), n.host)
	n.start()
	s.until("it knows", func() bool { return n.gone })
	s.end()
}

// Two of three members have new addresses, and the third is gone for good. One of the two knows the other's address
// among many dead ones. Its first handshake is refused because its own address has changed, and it must retry without
// first trying all the dead addresses again.
func TestTwoMoveAmongManySeeds(t *testing.T) {
	s := newScene(t, 23, 3).formed()
	gone := s.nodes[1]
	gone.kill()
	gone.gone = true
	seeds := []string{"x1", "x2", "x3", "x4", "n1-1", "x5", "x6", "x7", "x8", "x9"}
	for _, i := range []int{0, 2} {
		n := s.nodes[i]
		n.kill()
		n.host = n.name + "-1"
		n.mode, n.seeds = formation.JoinOnly, seeds
	}
	s.startAll()
	begun := s.now
	s.until("they have found each other", func() bool { return s.led() == "" })
	if took := s.now - begun; took > 10*second {
		s.stop("it took %d s", took/second)
	}
	s.end()
}
