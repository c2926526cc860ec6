package formation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// dynamicWorld returns a world of nodes that expect the given number of
// founders, not started. seeds returns the seeds of each host.
func dynamicWorld(hosts, expect int, seeds func(host int, all []string) []string) *world {
	w := newWorld()
	all := make([]string, hosts)
	for i := range all {
		all[i] = string(rune('a' + i))
	}
	for i, h := range all {
		w.add(h, Dynamic, seeds(i, all), byte(i+1)).cfg.Expect = expect
	}
	return w
}

func everybody(_ int, all []string) []string { return all }

// clusters returns the IDs of all clusters that exist on disks.
func (w *world) clusters() []cluster.ClusterID {
	var ids []cluster.ClusterID
	for _, n := range w.nodes {
		if n.member() && !slices.Contains(ids, n.disk.ClusterID) {
			ids = append(ids, n.disk.ClusterID)
		}
	}
	return ids
}

// runPartitioned runs the world while nodes with different results of side
// can't reach each other.
func (w *world) runPartitioned(ticks int, side func(host string) int) {
	for range ticks {
		for len(w.inFlight) > 0 {
			m := w.inFlight[0]
			w.inFlight = w.inFlight[1:]
			if m.req != nil && side(m.from) != side(m.to) {
				w.fail(w.at(m.from), m, nil, "timed out")
				continue
			}
			w.deliver(m)
		}
		for _, n := range w.nodes {
			w.tick(n)
		}
	}
}

// TestOpenRosterSplit2of4: of four nodes that expect three, two
// never found a cluster without the others, whichever nodes they see and when,
// and three do, unless they have the address of the fourth. Two groups of three
// have nodes in common, so they never both found one.
func TestOpenRosterSplit2of4(t *testing.T) {
	exploreScope(t, scope{open: 4, expect: 3, attempts: 2})
	for i := range 16 {
		split, listsAll := i/2, i%2 == 0
		side := func(host string) int { return split >> (host[0] - 'a') & 1 }
		w := dynamicWorld(4, 3, func(host int, all []string) []string {
			// The smaller group has all addresses, so that it finds the others afterwards.
			own := slices.DeleteFunc(slices.Clone(all), func(h string) bool { return side(h) != side(all[host]) })
			if listsAll || len(own) < 3 {
				return all
			}
			return own
		})
		w.startAll()
		w.runPartitioned(300, side)
		large := 0
		for _, n := range w.nodes {
			large += side(n.host)
		}
		want := max(large, 4-large) / 3
		if listsAll && split != 0 {
			want = 0
		}
		if got := len(w.clusters()); got != want {
			t.Fatalf("split %04b: %d clusters, want %d\n%s", split, got, want, w.state())
		}
		w.run(100)
		w.checkOneCluster(t, fmt.Sprintf("healed from split %04b", split))
	}
}

// TestMoreNodesThanExpected: twice as many nodes as expected
// found nothing and say why, unless enough of them met before the others
// started. Fewer nodes found one cluster.
func TestMoreNodesThanExpected(t *testing.T) {
	exploreScope(t, scope{open: 5, expect: 3, attempts: 2, limit: 1 << 17})
	for seed := range uint64(depth.Pick(12, 300)) {
		r := rand.New(rand.NewPCG(seed, 3))
		expect := 2 + r.IntN(3)
		w := dynamicWorld(expect+r.IntN(2*expect), expect, func(_ int, all []string) []string {
			seeds := slices.Clone(all)
			r.Shuffle(len(seeds), func(i, j int) { seeds[i], seeds[j] = seeds[j], seeds[i] })
			return seeds
		})
		spread := []int{1, 3, 30}[r.IntN(3)] // maximum number of ticks between two starts
		for _, i := range r.Perm(len(w.nodes)) {
			w.start(w.nodes[i])
			w.run(r.IntN(spread))
		}
		w.run(200)
		switch {
		case w.check() != "" || len(w.clusters()) > 1:
			t.Fatalf("seed %d: %s, clusters %v\n%s", seed, w.check(), w.clusters(), w.state())
		case w.allIn():
		case len(w.clusters()) > 0 || len(w.nodes) < 2*expect:
			t.Fatalf("seed %d: not all in a cluster\n%s", seed, w.state())
		default:
			for _, n := range w.nodes {
				if why := n.f.Why(); len(why) != 1 || why[0].Code != "too_many_eligible" {
					t.Fatalf("seed %d: %s says %+v", seed, n.host, why)
				}
			}
		}
	}
}

// TestDiscoveryReturnsSelfOrPart: each of three nodes gets any
// subset of their addresses as seeds, possibly with its own. All of them found
// a cluster if they are connected through these seeds, and none does otherwise.
func TestDiscoveryReturnsSelfOrPart(t *testing.T) {
	for lists := 1<<9 - 1; lists >= 0; lists -= depth.Pick(7, 1) {
		knows := func(i, j int) bool { return lists>>(3*i+j)&1 == 1 }
		w := dynamicWorld(3, 3, func(i int, all []string) []string {
			var seeds []string
			for j, h := range all {
				if knows(i, j) {
					seeds = append(seeds, h)
				}
			}
			return seeds
		})
		w.startAll()
		w.run(100)
		links := 0
		for _, pair := range [][2]int{{0, 1}, {1, 2}, {0, 2}} {
			if knows(pair[0], pair[1]) || knows(pair[1], pair[0]) {
				links++
			}
		}
		if links >= 2 {
			w.checkOneCluster(t, fmt.Sprintf("lists %09b", lists))
		} else if len(w.clusters()) > 0 {
			t.Fatalf("lists %09b: a cluster of only some nodes\n%s", lists, w.state())
		}
	}
}

// TestDiscoveryReturnsPartOfStatic checks that nodes with static founding found
// nothing unless all have the same seeds.
func TestDiscoveryReturnsPartOfStatic(t *testing.T) {
	for lists := 1<<9 - 1; lists >= 0; lists -= depth.Pick(7, 1) {
		w := newWorld()
		for i, h := range []string{"a", "b", "c"} {
			var seeds []string
			for j, o := range []string{"a", "b", "c"} {
				if lists>>(3*i+j)&1 == 1 {
					seeds = append(seeds, o)
				}
			}
			w.add(h, Static, seeds, byte(i+1))
		}
		w.startAll()
		w.run(100)
		pairs := map[int]int{} // number of nodes with each seed list
		for i := range 3 {
			pairs[lists>>(3*i)&7]++
		}
		founds := pairs[7] == 3
		for list, two := range map[int][2]int{3: {0, 1}, 5: {0, 2}, 6: {1, 2}} {
			founds = founds || lists>>(3*two[0])&7 == list && lists>>(3*two[1])&7 == list
		}
		if bad := w.check(); bad != "" || len(w.clusters()) > 1 || (len(w.clusters()) == 1) != founds {
			t.Fatalf("lists %09b: %s, clusters %v\n%s", lists, bad, w.clusters(), w.state())
		}
	}
}
