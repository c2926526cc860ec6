package formation

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

// threeFounders returns a world with three founders, not started. Their
// incarnations are in the order of their names.
func threeFounders() *world {
	w := newWorld()
	for i, h := range []string{"a", "b", "c"} {
		w.add(h, Static, []string{"a", "b", "c"}, byte(i+1))
	}
	return w
}

func (w *world) startAll() {
	for _, n := range w.nodes {
		w.start(n)
	}
}

// checkOneCluster fails the test unless all nodes are in the same cluster.
func (w *world) checkOneCluster(t *testing.T, story string) {
	t.Helper()
	if bad := w.check(); bad != "" {
		t.Fatalf("%s: %s", story, bad)
	}
	for _, n := range w.nodes {
		if !n.member() || n.disk.ClusterID != w.nodes[0].disk.ClusterID {
			t.Fatalf("%s: %s is not in the one cluster: %s", story, n.host, describe(n.disk))
		}
	}
}

// TestJoinerBootstrapsItself: a node that may only join waits for
// ever, whoever responds, and takes no part in founding.
func TestJoinerBootstrapsItself(t *testing.T) {
	w := threeFounders()
	w.add("d", JoinOnly, []string{"a", "d", "e"}, 4)
	w.add("e", JoinOnly, []string{"d", "e"}, 5)
	for _, h := range []string{"d", "e", "a"} {
		w.start(w.at(h))
		w.run(2000)
	}
	for _, n := range w.nodes {
		if n.disk.stage() != wire.Blank {
			t.Fatalf("%s is %s", n.host, describe(n.disk))
		}
	}
	w.startAll()
	w.run(10 * slowRetries * retryTicks)
	w.checkOneCluster(t, "founders came up")
	for _, h := range []string{"d", "e"} {
		if w.at(h).disk.Founded {
			t.Fatalf("%s founded", h)
		}
	}
}

// TestFormationCrashAtEveryStep crashes each node at each of
// its steps, before and after the save.
func TestFormationCrashAtEveryStep(t *testing.T) {
	crashes := 0
	for _, victim := range []string{"a", "b", "c"} {
		for _, fate := range []int{1, 2} {
			for at := 0; ; at++ {
				w := threeFounders()
				if !crashAt(w, victim, fate, at) {
					break // the node had fewer steps
				}
				crashes++
				story := fmt.Sprintf("%s crashed at step %d, fate %d", victim, at, fate)
				if bad := w.check(); bad != "" {
					t.Fatalf("%s: %s", story, bad)
				}
				w.startAll()
				w.run(200)
				w.checkOneCluster(t, story)
			}
		}
	}
	if crashes < 50 {
		t.Errorf("only %d crashes were tried", crashes)
	}
}

// crashAt runs three founders with one crash. It reports whether the crash
// happened.
func crashAt(w *world, victim string, fate, at int) bool {
	step, crashed := 0, false
	w.crash = func(n *node) int {
		if crashed || n.host != victim {
			return 0
		}
		if step++; step <= at {
			return 0
		}
		crashed = true
		return fate
	}
	w.startAll()
	w.run(10)
	w.crash = nil
	return crashed
}

// TestTwoCoordinatorsRace: all founders start attempts at the
// same time, repeatedly.
func TestTwoCoordinatorsRace(t *testing.T) {
	w := threeFounders()
	w.lose = "accept"
	w.startAll()
	for range 30 {
		for _, n := range w.nodes {
			n.f.attempt, n.f.idleTicks, n.f.otherAttempt = nil, 1<<20, false
			w.tick(n)
		}
		w.run(1)
		if bad := w.check(); bad != "" {
			t.Fatal(bad)
		}
	}
	w.lose = ""
	w.run(200)
	w.checkOneCluster(t, "after the race")
}

// TestMinorityPartitionDuringFormation disconnects one
// founder at every possible moment. Nothing is founded without it, unless it
// has learned of the genesis already. After the partition all are in one
// cluster.
func TestMinorityPartitionDuringFormation(t *testing.T) {
	for _, kind := range []string{"prepare", "promise", "accept", "accepted", "commit"} {
		w := threeFounders()
		w.lose = kind
		w.startAll()
		w.run(300)
		founded := len(w.genesis) > 0
		if founded != (kind == "commit") {
			t.Fatalf("%s lost: founded: %v", kind, founded)
		}
		w.lose = ""
		w.run(200)
		w.checkOneCluster(t, kind+" was lost")
	}
}

// TestWrongClusterContact: a node neither joins a cluster with
// another name at a seed address nor founds one with its members.
func TestWrongClusterContact(t *testing.T) {
	w := newWorld()
	w.add("a", Single, nil, 1).cfg.Cluster = "other"
	w.add("b", Static, []string{"a", "b"}, 2)
	w.add("c", JoinOnly, []string{"a"}, 3)
	w.startAll()
	w.run(500)
	for _, h := range []string{"b", "c"} {
		n := w.at(h)
		why := n.f.Why()
		found := false
		for _, r := range why {
			found = found || r.Code == "cluster_name_differs" && r.Addr == "a"
		}
		if n.disk.stage() != wire.Blank || !found {
			t.Errorf("%s is %s and says %v", h, describe(n.disk), why)
		}
	}
}
