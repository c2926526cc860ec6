package formation

import (
	"fmt"
	"slices"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
)

func (f *Formation) asksAt() []string {
	var addrs []string
	for _, c := range f.Effects().Calls {
		if c.Request.Probe != nil {
			addrs = append(addrs, c.Addr)
		}
	}
	return addrs
}

// TestDiscoveredAddressIsProbed checks that addresses from discovery are probed, except for
// the node's own address, and only in the modes in which the founders are not
// configured.
func TestDiscoveredAddressIsProbed(t *testing.T) {
	for _, c := range []struct {
		mode Mode
		want []string
	}{
		{Dynamic, []string{"b", "c"}},
		{JoinOnly, []string{"b", "c"}},
		{Static, nil},
		{Single, nil},
	} {
		w := newWorld()
		n := w.add("a", c.mode, nil, 1)
		n.cfg.Expect = 3
		f := New(n.cfg, Durable{})
		f.Effects()
		f.SetDiscovered([]string{"c", "a", "", "b", "c"})
		if got := f.asksAt(); !slices.Equal(got, c.want) {
			t.Errorf("%s asks %q, want %q", c.mode, got, c.want)
		}
		f.SetDiscovered([]string{"b"}) // removes no address
		f.HandleFailure("b", nil, "refused")
		f.HandleFailure("c", nil, "refused")
		for range retryTicks {
			f.Tick()
		}
		if got := f.asksAt(); !slices.Equal(got, c.want) {
			t.Errorf("%s asks %q again, want %q", c.mode, got, c.want)
		}
	}
}

// TestNumberOfAddressesIsLimited checks that the number of addresses is limited, and that
// new ones replace old ones that have never responded.
func TestNumberOfAddressesIsLimited(t *testing.T) {
	w := newWorld()
	n := w.add("a", Dynamic, []string{"s"}, 1)
	n.cfg.Expect = 3
	w.add("b", Dynamic, nil, 2).cfg.Expect = 3
	f := New(n.cfg, Durable{})
	f.SetDiscovered([]string{"b"})
	f.HandleResponse("b", w.at("b").hello(), wire.Response{Probe: &wire.ProbeReply{}})
	for round := range 5 {
		var addrs []string
		for i := range maxLearned {
			addrs = append(addrs, fmt.Sprintf("x%d-%d", round, i))
		}
		f.SetDiscovered(addrs)
		if len(f.peers) > 1+maxLearned {
			t.Fatalf("it has %d addresses", len(f.peers))
		}
		for _, a := range addrs {
			f.HandleFailure(a, nil, "no such host")
		}
		f.Tick()
	}
	if f.find("x4-0") == nil || f.find("x0-0") != nil || f.find("b") == nil || f.find("s") == nil {
		t.Fatal("it kept silent addresses, or dropped live or configured ones")
	}
}

// TestDiscoveryLeadsToACluster: nodes without seeds get changing
// results from discovery, which contain themselves, some of the others, or
// for a while an address where no node is.
func TestDiscoveryLeadsToACluster(t *testing.T) {
	for seed := range uint64(depth.Share(100)) {
		c := emptyChaos(seed, 0)
		c.faults = false
		hosts := []string{"a", "b", "c", "d", "e"}
		for i, inc := range c.r.Perm(len(hosts)) {
			c.add(hosts[i], Dynamic, nil, byte(inc+1)).cfg.Expect = 3
		}
		c.add("z", JoinOnly, nil, 9)
		c.startAll()
		for round := range 30 {
			for _, n := range c.nodes {
				if n.f != nil {
					addrs := []string{n.host, hosts[c.r.IntN(len(hosts))]}
					if round < 10 {
						addrs = append(addrs, "gone")
					}
					n.f.SetDiscovered(addrs)
					c.drain(n)
				}
			}
			c.run(10)
		}
		if bad := c.check(); bad != "" || !c.allIn() || len(c.clusters()) != 1 {
			t.Fatalf("seed %d: %s, clusters %v\n%s", seed, bad, c.clusters(), c.state())
		}
	}
}

// TestJoinWithoutAddresses checks the reason of a node that may only join and knows no
// address.
func TestJoinWithoutAddresses(t *testing.T) {
	w := newWorld()
	f := New(w.add("a", JoinOnly, nil, 1).cfg, Durable{})
	if why := f.Why(); len(why) != 1 || why[0].Code != "no_cluster_found" || why[0].WayOut == "" {
		t.Fatalf("%+v", why)
	}
	f.SetDiscovered([]string{"b"})
	f.HandleFailure("b", nil, "connection refused")
	if !slices.ContainsFunc(f.Why(), func(r event.Reason) bool { return r.Code == reasoncode.SeedUnreachable && r.Addr == "b" }) {
		t.Fatalf("%+v", f.Why())
	}
}
