package sim

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
)

// grow adds two members to a cluster of one, and waits until they vote.
func (s *scene) grow() {
	s.t.Helper()
	a, b := s.join(), s.join()
	s.until("three vote", func() bool { return s.role(a) == cluster.Voter && s.role(b) == cluster.Voter && s.settled() == "" })
}

// The founder of a cluster of one loses its disk, and is started with the same flags after
// various times. The checker fails the run if it founds a second cluster.
func TestWipedSingleFounderJoins(t *testing.T) {
	for seed := range uint64(8) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, 40+seed, 1).formed()
			s.grow()
			n := s.nodes[0]
			s.write(n)
			n.wipe()
			s.pass(instant(seed*seed) * 310 * millisecond)
			n.start()
			s.until("it votes again", func() bool { return s.role(n) == cluster.Voter })
			if n.mode != formation.Single {
				s.stop("it was not dialled in time, and needed an operator")
			}
			s.end()
		})
	}
}

// Once a member has dialled a wiped founder, that node must not create another cluster, even if it restarts while it
// is cut off.
func TestWipedSingleFounderRemembersItsCluster(t *testing.T) {
	s := newScene(t, 50, 1).formed()
	s.grow()
	n := s.nodes[0]
	n.wipe()
	n.start()
	s.until("a member has dialled it", func() bool { return !n.proc.view.AboutToFound })
	s.isolate(n)
	n.kill()
	n.start()
	s.pass(10 * second)
	if n.mode != formation.Single || n.proc.m.InCluster() {
		s.stop("it has forgotten its cluster")
	}
	s.end()
}

// Three nodes could found a cluster with each other, but the members have refused their token.
// Neither silence nor a restart makes them found one. With the right token they join.
func TestRefusedNodesFoundNothing(t *testing.T) {
	s := newScene(t, 51, 3)
	s.plan.expect = 3
	right, wrong := [][]byte{[]byte("the token of the cluster")}, [][]byte{[]byte("an earlier token")}
	members := s.nodes
	for _, n := range members {
		n.mode, n.tokens = formation.Dynamic, right
	}
	s.formed()
	var refused []*node
	for range 3 {
		refused = append(refused, s.add(formation.Dynamic, nil))
	}
	for _, n := range refused {
		n.seeds, n.tokens = s.hosts(), wrong
		n.start()
	}
	s.pass(10 * second)
	for _, n := range members {
		n.kill()
	}
	s.pass(10 * second)
	for _, n := range refused {
		n.kill()
		n.start()
	}
	s.pass(10 * second)
	for _, n := range refused {
		n.kill()
		n.tokens = right
	}
	s.end()
}
