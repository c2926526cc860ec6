package formation

import (
	"runtime"
	"slices"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Of four nodes that expect two, each pair could found a cluster behind a partition. No pair does if all nodes list
// all addresses.
func TestExploreListedAddresses(t *testing.T) {
	for _, listed := range []bool{true, false} {
		x := newExplorer(scope{open: 4, expect: 2, crashes: 1, attempts: 1, listed: listed, limit: quickLimit})
		x.search(runtime.GOMAXPROCS(0))
		if founded := len(x.clusters) > 0; founded == listed || listed && !x.whole {
			t.Errorf("%s: %d clusters", x.scope, len(x.clusters))
		}
	}
}

// The machines of an autoscaling group are replaced while the old ones can't be reached. One new node that has an old
// address is enough to keep all from founding, even if it is not among the founders.
func TestNewNodesWaitForSilentMembers(t *testing.T) {
	for knows := range 4 {
		w := dynamicWorld(3, 3, everybody)
		w.startAll()
		w.run(100)
		for i, h := range []string{"p", "q", "r", "s"} {
			n := w.add(h, Dynamic, nil, byte(10+i))
			n.cfg.Expect = 3
			w.start(n)
			addrs := []string{"p", "q", "r", "s"}
			if i == knows {
				addrs = append(addrs, "a")
			}
			n.f.SetDiscovered(addrs)
			w.drain(n)
		}
		w.runPartitioned(600, func(host string) int { return bit(host >= "p") })
		for _, n := range w.nodes[3:] {
			if n.member() {
				t.Fatalf("%s has founded a cluster\n%s", n.host, w.state())
			}
			if why := n.f.Why(); len(why) != 1 || why[0].Code != reasoncode.SeedUnreachable || why[0].Addr != "a" {
				t.Fatalf("%s says %+v", n.host, why)
			}
		}
		w.run(100)
		if !w.allIn() || len(w.clusters()) != 1 {
			t.Fatal(w.state())
		}
	}
}

func TestWhichFailuresDelayTheFounding(t *testing.T) {
	w := dynamicWorld(4, 3, everybody)
	waits := func(f *Formation) bool {
		return slices.ContainsFunc(f.Why(), func(r event.Reason) bool { return r.Code == reasoncode.SeedUnreachable })
	}
	for name, c := range map[string]struct {
		addr    string
		refusal *wire.Refusal
		waits   bool
	}{
		"no response":             {"d", nil, true},
		"too many connections":    {"d", &wire.Refusal{Code: wire.RefusedBusy}, true},
		"another cluster name":    {"d", &wire.Refusal{Code: wire.RefusedCluster}, false},
		"a node in no cluster":    {"d", &wire.Refusal{Code: wire.RefusedToken, From: w.at("d").cfg.Self}, false},
		"an alias of this node":   {"d", &wire.Refusal{Code: wire.RefusedSelf}, false},
		"this node's own address": {"a", nil, false},
	} {
		f := w.seeing("b", "c", "d")
		f.HandleFailure(c.addr, c.refusal, "failed")
		if waits(f) != c.waits {
			t.Errorf("%s: %+v", name, f.Why())
		}
	}

	f := w.seeing("b", "c", "d")
	if f.HandleClosedPort("d", "connection refused"); waits(f) {
		t.Errorf("a node without a cluster has stopped: %+v", f.Why())
	}
	f.SetDiscovered([]string{"x"})
	if f.HandleClosedPort("x", "connection refused"); !waits(f) {
		t.Errorf("a member may be restarting: %+v", f.Why())
	}

	f = w.seeing("b", "c")
	f.SetDiscovered([]string{"d"})
	f.SetDiscovered(nil)
	if f.ticks += f.ticksIn(unlistedTime) - 1; !waits(f) {
		t.Errorf("one incomplete result has ended the wait: %+v", f.Why())
	}
	if f.ticks++; waits(f) {
		t.Errorf("discovery no longer lists the address: %+v", f.Why())
	}
}

// A name with A and AAAA records lists each machine twice, although its node may listen on one address only.
func TestSecondAddressOfAMachineIsNotAwaited(t *testing.T) {
	for stranger, founds := range map[string]bool{"c6": true, "x6": false} {
		w := dynamicWorld(3, 3, everybody)
		for _, n := range w.nodes {
			n.cfg.Aliases = []string{n.host + "6"}
			w.start(n)
			n.f.SetDiscovered([]string{"a", "a6", "b", "b6", "c", stranger})
			w.drain(n)
		}
		if w.run(300); w.allIn() != founds {
			t.Errorf("with %s: %s", stranger, w.state())
		}
	}
}
