package sim

import (
	"testing"

	"github.com/musterhq/muster/internal/core/formation"
)

// An autoscaling group starts three new machines while the members are cut off from them, and then down. The new nodes
// are enough to found a cluster, but wait, and join when the members are back.
func TestNewMachinesBesideSilentMembers(t *testing.T) {
	s := newScene(t, 52, 3)
	s.plan.expect = 3
	members := s.nodes
	for _, n := range members {
		n.mode = formation.Dynamic
	}
	s.formed()
	var added []*node
	for range 3 {
		added = append(added, s.add(formation.Dynamic, nil))
	}
	for _, n := range added {
		for _, m := range members {
			s.net.separate(n, m)
		}
		n.seeds = s.hosts()
		n.start()
	}
	s.pass(15 * second)
	for _, m := range members {
		m.kill()
	}
	clear(s.net.cut)
	s.pass(15 * second)
	for _, n := range added {
		if n.proc.view.InCluster() {
			t.Fatalf("%s has founded a cluster", n.host)
		}
	}
	s.end()
}
