package scenario_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// newExpecting returns a cluster of nodes that expect the given number of
// founders. seeds returns the seeds of node i.
func newExpecting(t *testing.T, nodes, expect int, seeds func(i int, all []string) []string) *mustertest.Cluster {
	var all []string
	for i := range nodes {
		all = append(all, mustertest.Addr(fmt.Sprintf("n%d", i+1)))
	}
	return mustertest.New(t, mustertest.Options{Founders: nodes, Config: func(name string, c *muster.Config) {
		var i int
		if _, err := fmt.Sscanf(name, "n%d", &i); err != nil {
			t.Fatal(err)
		}
		c.Expect, c.Seeds = expect, seeds(i-1, all)
	}})
}

// rotated returns all addresses, starting with that of node i.
func rotated(i int, all []string) []string {
	i %= len(all)
	return append(append([]string{}, all[i:]...), all[:i]...)
}

// TestOpenRosterSplit2of4 checks that of four nodes that expect three, two
// pairs that can't reach each other found nothing, and that all are in one
// cluster once the network is repaired.
func TestOpenRosterSplit2of4(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newExpecting(t, 4, 3, rotated)
		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
		c.Start()
		time.Sleep(shortened(5 * time.Minute))
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			if !why(c.Member(name), "too_few_eligible", "2 of the 3") {
				t.Errorf("%s doesn't say how many nodes it waits for:\n%s", name, c.Describe())
			}
		}
		c.Heal()
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
	})
}

// TestMoreNodesThanExpected checks that six nodes that expect three found
// nothing and say why. When one of them stops, the others found a cluster, and
// that one joins when it returns.
func TestMoreNodesThanExpected(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := newExpecting(t, 6, 3, rotated)
		c.Start()
		time.Sleep(shortened(5 * time.Minute))
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			if !why(c.Member(name), "too_many_eligible", "6 nodes", "a cluster of 3") {
				t.Errorf("%s doesn't say why it founds no cluster:\n%s", name, c.Describe())
			}
		}
		c.Crash("n4")
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
		c.Start("n4")
		c.Ready(within(t, time.Minute), "n4")
		checkOneCluster(t, c)
		if !saw(c.Member("n4"), "joined") {
			t.Error("the one that came late was to join")
		}
	})
}

// TestOtherExpectationsDontFound checks that a node that expects another number
// of founders is not a founder, that it prevents founding, and that both sides
// say so.
func TestOtherExpectationsDontFound(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		odd := true
		c := mustertest.New(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			c.Expect = 2
			if odd && name == "n3" {
				c.Expect = 3
			}
		}})
		c.Start()
		time.Sleep(shortened(time.Minute))
		for _, name := range c.Running() {
			checkNoCluster(t, c.Member(name))
			if !why(c.Member(name), "expect_differs") {
				t.Errorf("%s doesn't say who expects another number:\n%s", name, c.Describe())
			}
		}
		odd = false
		c.Restart("n3")
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
	})
}

// TestDiscoveryReturnsSelfOrPart checks that a chain of known addresses is
// enough. n1 knows only itself, and each of the others knows one other node. n5
// starts late and knows an address where no node is.
func TestDiscoveryReturnsSelfOrPart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newExpecting(t, 5, 3, func(i int, all []string) []string {
			switch i {
			case 0:
				return all[:1]
			case 4:
				return []string{"nowhere:2380", all[1], all[4]}
			}
			return all[i-1 : i]
		})
		c.Start("n1", "n2")
		time.Sleep(shortened(time.Minute))
		checkNoCluster(t, c.Member("n1"))
		checkNoCluster(t, c.Member("n2"))
		c.Start("n3", "n4")
		c.Ready(within(t, time.Minute))
		checkOneCluster(t, c)
		c.Start("n5")
		c.Ready(within(t, time.Minute), "n5")
		checkOneCluster(t, c)
	})
}

// TestTwoClustersMeet checks two groups that founded a cluster each because
// they didn't know of each other. When they do, nothing is merged, and
// members of both report the other cluster until one is gone.
func TestTwoClustersMeet(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		apart := true
		c := newExpecting(t, 4, 2, func(i int, all []string) []string {
			if apart {
				return all[i/2*2:][:2]
			}
			return rotated(i, all)
		})
		c.Start()
		c.Ready(within(t, time.Minute))
		first, second := c.Member("n1").Status().ClusterID, c.Member("n3").Status().ClusterID
		if first == second {
			t.Fatal("there is only one cluster")
		}
		apart = false
		c.Restart(c.Running()...)
		c.Until(within(t, 2*time.Minute), "all tell of two clusters", func() bool {
			for _, name := range c.Running() {
				if !why(c.Member(name), "conflict_two_clusters", first.String(), second.String()) || !saw(c.Member(name), "conflict_two_clusters") {
					return false
				}
			}
			return true
		})
		for i, name := range []string{"n1", "n2", "n3", "n4"} {
			s := c.Member(name).Status()
			if want := []cluster.ClusterID{first, first, second, second}[i]; s.ClusterID != want || len(s.Members) != 2 {
				t.Errorf("%s is in %s with %d members", name, s.ClusterID, len(s.Members))
			}
		}
		c.Crash("n3", "n4")
		c.Until(within(t, 2*time.Minute), "nobody tells of it any more", func() bool {
			return !why(c.Member("n1"), "conflict_two_clusters") && !why(c.Member("n2"), "conflict_two_clusters")
		})
	})
}
