package formation

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestPinPreventsSecondCluster checks that no second cluster is founded after all disks were
// wiped, as long as a single pin is left, and that one is founded without pins.
func TestPinPreventsSecondCluster(t *testing.T) {
	for _, left := range [][]string{{"a", "b", "c"}, {"b"}} {
		w := threeFounders()
		w.pins = map[string]cluster.ClusterID{}
		w.startAll()
		w.run(50)
		w.checkOneCluster(t, "first")
		first := w.clusters()[0]
		for _, n := range w.nodes {
			w.wipe(n)
			if !slices.Contains(left, n.host) {
				delete(w.pins, n.host)
			}
		}
		w.startAll()
		w.run(400)
		if ids := w.clusters(); len(ids) > 0 {
			t.Fatalf("pins at %q: the seeds led to another cluster\n%s", left, w.state())
		}
		for _, n := range w.nodes {
			want := "seed_pinned"
			if slices.Contains(left, n.host) {
				want = "pinned"
			}
			k := slices.IndexFunc(n.f.Why(), func(r event.Reason) bool { return r.Code == want })
			if k < 0 || !strings.Contains(n.f.Why()[k].Text, first.String()) || n.f.Why()[k].WayOut == "" {
				t.Fatalf("%s doesn't say %s: %+v", n.host, want, n.f.Why())
			}
		}
		clear(w.pins)
		for _, n := range w.nodes {
			w.stop(n)
		}
		w.startAll()
		w.run(100)
		if !w.allIn() || w.clusters()[0] == first {
			t.Fatalf("without a pin no cluster was founded\n%s", w.state())
		}
	}
}

// TestPinnedNodeJoinsItsCluster checks that a node that has lost its disk joins its pinned
// cluster, and never another one with the same name.
func TestPinnedNodeJoinsItsCluster(t *testing.T) {
	w := newWorld()
	w.add("x", Single, nil, 1)
	w.add("y", Single, nil, 2)
	z := w.add("z", JoinOnly, []string{"x", "y"}, 3)
	w.pins = map[string]cluster.ClusterID{}
	w.startAll()
	w.run(2)
	w.stop(z)
	w.pins["z"] = w.at("x").disk.ClusterID
	w.stop(w.at("x"))
	w.start(z)
	w.run(100)
	if z.member() || !slices.ContainsFunc(z.f.Why(), func(r event.Reason) bool {
		return r.Code == "pin_names_another_cluster" && r.Addr == "y"
	}) {
		t.Fatalf("it doesn't wait for x\n%s", w.state())
	}
	w.start(w.at("x"))
	w.run(100)
	if z.disk.ClusterID != w.at("x").disk.ClusterID {
		t.Fatalf("it doesn't join x\n%s", w.state())
	}
}

// TestCrashBetweenPinAndSave checks a crash between writing the pin and
// saving the state. The accepted genesis is on the disk, and the node continues
// with it.
func TestCrashBetweenPinAndSave(t *testing.T) {
	w := threeFounders()
	w.pins = map[string]cluster.ClusterID{}
	w.crash = func(n *node) int {
		if n.host == "a" && len(w.pins) == 0 {
			return 3
		}
		return 0
	}
	w.startAll()
	w.run(20)
	if len(w.pins) != 1 || w.at("a").up || len(w.clusters()) > 0 {
		t.Fatalf("the test did not reach the state that it needs\n%s", w.state())
	}
	w.crash = nil
	w.startAll()
	w.run(100)
	w.checkOneCluster(t, "it goes on")
	if id := w.clusters()[0]; w.pins["a"] != id || w.pins["b"] != id {
		t.Fatalf("pins %v", w.pins)
	}
	single := Config{Self: w.at("a").cfg.Self, Cluster: "test", Mode: Single, Nonce: []byte("n")}
	own := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: "test", Founders: []wire.Identity{single.Self},
		Nonce: []byte("o")}.Encode()
	single.Pin = wire.GenesisID(own)
	f := New(single, Durable{Stage: wire.Accepted, Accepted: wire.Ballot{Counter: 1}, Promised: wire.Ballot{Counter: 1}, Genesis: own})
	if e := f.Effects(); e.Save == nil || e.Save.ClusterID != single.Pin {
		t.Fatalf("a single founder doesn't continue: %+v", e)
	}
	if e := New(single, Durable{}).Effects(); e.Save != nil {
		t.Fatalf("it founded a cluster other than its pin's: %+v", e.Save)
	}
}

// TestPinModel checks with random faults, including the loss of every disk,
// that a seed list never leads to two clusters that both could have committed
// something, and that no node moves from one cluster to another.
func TestPinModel(t *testing.T) {
	again := 0
	for seed := range uint64(depth.Seeds(1000)) {
		begin := func(seed uint64, wipes int) *chaos {
			c := newChaos(seed, wipes)
			c.pins = map[string]cluster.ClusterID{}
			crash := c.crash
			c.crash = func(n *node) int {
				if fate := crash(n); fate == 0 || c.r.IntN(2) == 0 {
					return fate
				}
				return 3
			}
			return c
		}
		c := begin(seed, 12)
		if run(c, seed, false) != "" {
			t.Fatal(runSeed(begin, seed, 12))
		}
		if len(c.genesis) > 1 {
			again++
		}
	}
	t.Logf("several were founded, of which at most one could commit, in %d runs", again)
}
