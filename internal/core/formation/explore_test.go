package formation

import (
	"flag"
	"fmt"
	"runtime"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/race"
)

var deep = flag.Bool("explore", false, "explore tens of millions of states; takes some minutes")

// quickLimit bounds the number of states in each scope of a quick test.
const quickLimit = 1 << 13

// TestExplore explores everything that can happen to a few nodes and checks the
// rules in each state. From some states it lets the nodes continue without
// faults.
func TestExplore(t *testing.T) {
	scopes := []scope{
		{seeds: 2, crashes: 1, wipes: 1, attempts: 3},
		{seeds: 3, crashes: 1, attempts: 2},
		{seeds: 3, wipes: 2, attempts: 2},
		{seeds: 2, late: 1, joinOnly: 1, crashes: 1, attempts: 2},
		{open: 3, expect: 2, wipes: 1, attempts: 2},
		{seeds: 3, wipes: 1, abandons: 1, attempts: 2},
		{seeds: 3, moves: 1, attempts: 2},
		{seeds: 3, wipes: 1, moves: 1, attempts: 3, stages: forgottenCluster[:4], keep: 4, limit: 3 << 18},
	}
	if race.Enabled {
		scopes = scopes[:1]
	}
	if *deep {
		scopes = []scope{
			{seeds: 2, crashes: 2, wipes: 2, attempts: 3},
			{seeds: 3, crashes: 2, wipes: 2, attempts: 2},
			{seeds: 3, crashes: 1, wipes: 2, attempts: 2, falling: true},
			{seeds: 3, crashes: 2, wipes: 2, attempts: 3, limit: 2 << 20},
			{seeds: 3, crashes: 2, attempts: 3},
			{seeds: 3, wipes: 1, attempts: 3},
			{seeds: 3, late: 1, crashes: 1, attempts: 3},
			{seeds: 3, joinOnly: 1, wipes: 1, attempts: 2},
			{seeds: 4, wipes: 1, attempts: 2},
			{seeds: 4, crashes: 1, wipes: 1, attempts: 2},
			{seeds: 2, crashes: 1, wipes: 1, abandons: 2, attempts: 3},
			{seeds: 3, crashes: 1, wipes: 2, abandons: 1, attempts: 2, limit: 2 << 20},
			{seeds: 2, crashes: 1, wipes: 1, moves: 1, attempts: 2},
			{seeds: 3, crashes: 1, moves: 1, attempts: 2},
			{seeds: 3, wipes: 1, moves: 1, attempts: 2, limit: 3 << 20},
			{seeds: 3, wipes: 1, moves: 1, abandons: 1, attempts: 3, stages: forgottenCluster[:1], limit: 3 << 20},
			{seeds: 3, wipes: 1, moves: 1, abandons: 1, attempts: 3, stages: []stage{acceptedAndMoved}, limit: 3 << 20},
			{seeds: 3, wipes: 1, moves: 1, attempts: 3, stages: forgottenCluster[:4], keep: 16, limit: 3 << 20},
			{seeds: 3, wipes: 1, moves: 1, abandons: 1, attempts: 3, stages: forgottenCluster[:], keep: 12},
			{open: 3, expect: 2, wipes: 1, attempts: 3},
			{open: 3, expect: 2, crashes: 1, wipes: 1, attempts: 2},
			{open: 3, expect: 3, crashes: 1, wipes: 1, attempts: 2, falling: true},
			{open: 4, expect: 3, crashes: 1, attempts: 2},
			{open: 4, expect: 3, wipes: 1, attempts: 2, limit: 3 << 20},
			{open: 5, expect: 3, attempts: 2, limit: 3 << 20},
			{open: 6, expect: 3, attempts: 2, limit: 2 << 20},
		}
	}
	var total int64
	for _, s := range scopes {
		total += exploreScope(t, s)
	}
	t.Logf("%d states", total)
	if *deep && total < 5_000_000 {
		t.Errorf("only %d states", total)
	}
}

func exploreScope(t *testing.T, s scope) int64 {
	if race.Enabled && !*deep {
		// The goroutines of the search interact from the first steps on, and
		// each node is handled by one of them. So a longer search would tell
		// the race detector nothing new.
		s.limit = 1 << 14
	} else if !depth.Full() && !*deep {
		s.limit = quickLimit
	}
	x := newExplorer(s)
	ends := sample{every: 100, max: depth.Share(2000)}
	if *deep {
		ends = sample{every: 1000, max: 10000}
	}
	if s.open < 2*s.expect || s.open == 0 {
		x.look = func(p *worldState) {
			if x.spare < 0 || x.isVacant(p.nodes[x.spare]) { // otherwise one may remain alone
				ends.look(p)
			}
		}
	} // otherwise they don't found a cluster in the end
	x.search(runtime.GOMAXPROCS(0))
	states := x.seen.count.Load()
	if f := x.fault.Load(); f != nil {
		t.Fatalf("%s: %d states\n%s:\n%s", s, states, f.what, x.trace(f.slot))
	}
	for _, p := range ends.places {
		if bad := x.finishWithoutFaults(p); bad != "" {
			t.Fatalf("%s\n%s:\n%s", s, bad, x.trace(p.slot))
		}
	}
	for i, n := range x.begun {
		if n == 0 && s.stages[i].spend.abandons == 0 { // an operator may be refused
			t.Errorf("%s: never reached %q", s, s.stages[i].what)
		}
	}
	how := fmt.Sprintf("to the end, %d steps deep", x.depth)
	if !x.whole {
		how = fmt.Sprintf("all within %d steps", x.depth)
		if s.limit == 0 {
			t.Errorf("%s: not explored completely", s)
		}
	}
	t.Logf("%s: %d states, %s; %d go on to a good end", s, states, how, len(ends.places))
	return states
}
