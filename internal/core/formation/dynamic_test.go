package formation

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// seeing returns a Formation on host a, one of six nodes that expect three. It
// sees the given hosts, and each of these sees the same ones. The other hosts
// are not among its seeds.
func (w *world) seeing(seen ...string) *Formation {
	cfg := w.nodes[0].cfg
	cfg.Seeds = append([]string{"a"}, seen...)
	f := New(cfg, Durable{})
	for _, h := range w.nodes {
		f.learn(h.host)
		f.HandleFailure(h.host, nil, "connection refused")
	}
	f.HandleFailure("a", &wire.Refusal{Code: wire.RefusedSelf}, "")
	for _, h := range seen {
		f.HandleResponse(h, w.at(h).hello(), wire.Response{Probe: &wire.ProbeReply{Sees: w.incarnations(append(seen, "a"))}})
	}
	f.Effects()
	return f
}

func (w *world) incarnations(hosts []string) []cluster.Incarnation {
	var out []cluster.Incarnation
	for _, h := range hosts {
		out = append(out, w.at(h).cfg.Self.Incarnation)
	}
	return out
}

// TestRefusesDynamicFounding checks the codes and texts with which a node refuses
// to take part in dynamic founding.
func TestRefusesDynamicFounding(t *testing.T) {
	w := dynamicWorld(6, 3, everybody)
	ask := func(f *Formation, change func(*wire.Prepare)) string {
		b := w.at("b")
		p := wire.Prepare{
			Ballot: wire.Ballot{Counter: 9, Node: b.cfg.Self.Incarnation}, To: incarnation(1), Expect: 3,
			Founders: []wire.Identity{w.nodes[0].cfg.Self, b.cfg.Self, w.nodes[2].cfg.Self},
		}
		change(&p)
		f.HandleRequest(7, b.hello(), wire.Request{Prepare: &p})
		r := f.Effects().Replies[0].Response.Promise
		if (r.Code == "") != (r.Refused == "") {
			t.Fatalf("%+v", r)
		}
		return r.Code
	}
	same := func(*wire.Prepare) {}
	four := func(p *wire.Prepare) { p.Founders = append(p.Founders, w.nodes[3].cfg.Self) }
	fixed := New(Config{Self: w.nodes[0].cfg.Self, Cluster: "test", Mode: Static, Seeds: []string{"a", "b", "c"}}, Durable{})
	hearsay := w.seeing("b", "c")
	hearsay.HandleResponse("c", w.at("c").hello(),
		wire.Response{Probe: &wire.ProbeReply{Sees: w.incarnations([]string{"a", "b", "d", "e", "f"})}})
	show := func(host string, change func(*wire.Hello)) *Formation {
		f := w.seeing("b", "c")
		h := w.at(host).hello()
		change(&h)
		f.HandleResponse(host, h, wire.Response{Probe: &wire.ProbeReply{}})
		return f
	}
	accepted := func(h *wire.Hello) { h.Stage = wire.Accepted }
	silent := w.seeing("b", "c", "d")
	silent.HandleFailure("d", nil, "timed out")
	unasked := w.seeing("b", "c")
	unasked.SetDiscovered([]string{"x"})
	unasked.Effects()
	full := w.seeing("b", "c", "d", "e", "f")
	h := w.at("c").hello()
	h.Stage = wire.Accepted
	full.HandleResponse("c", h, wire.Response{Probe: &wire.ProbeReply{}})
	for _, c := range []struct {
		name   string
		f      *Formation
		change func(*wire.Prepare)
		want   string
	}{
		{"accepted", w.seeing("b", "c"), same, ""},
		{"two more nodes", w.seeing("b", "c", "d", "e"), same, ""},
		{"three more nodes", w.seeing("b", "c", "d", "e", "f"), same, codeTooMany},
		{"a founder sees three more", hearsay, same, codeTooMany},
		{"a seed is silent", silent, same, codeCluster},
		{"an address has just been discovered", unasked, same, codeCluster},
		{"a founder is not visible", w.seeing("b", "d"), same, codeUnseen},
		{"another node has accepted a genesis", show("d", accepted), same, codeAcceptedElsewhere},
		{"a founder has accepted a genesis", show("c", accepted), same, ""},
		{"a founder has accepted a genesis, and there are many nodes", full, same, ""},
		{"another node expects more founders", show("d", func(h *wire.Hello) { h.Expect = 5 }), same, codeExpect},
		{"another has fixed seeds", show("d", func(h *wire.Hello) { h.Expect, h.Seeds = 0, []string{"d"} }), same, codeExpect},
		{"another only joins", show("d", func(h *wire.Hello) { h.Expect = 0 }), same, ""},
		{"the coordinator expects another number", w.seeing("b", "c"), func(p *wire.Prepare) { p.Expect = 2 }, codeExpect},
		{"the coordinator has fixed seeds", w.seeing("b", "c"), func(p *wire.Prepare) {
			p.Expect, p.Seeds = 0, []string{"a", "b", "c"}
		}, codeExpect},
		{"four founders", w.seeing("b", "c", "d"), four, codeExpect},
		{"this node has fixed seeds", fixed, same, codeExpect},
	} {
		if got := ask(c.f, c.change); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestReasonsOfDynamicFounding checks that every reason has a text and a way
// out, also if this node is at none of the addresses that it asks.
func TestReasonsOfDynamicFounding(t *testing.T) {
	w := dynamicWorld(6, 3, func(int, []string) []string { return []string{"b", "c", "d"} })
	twin := func(change func(*wire.Hello)) *Formation {
		f := w.seeing("c")
		h := w.at("b").hello()
		change(&h)
		f.HandleResponse("b", h, wire.Response{Probe: &wire.ProbeReply{Sees: w.incarnations([]string{"a", "c"})}})
		f.HandleResponse("c", w.at("c").hello(), wire.Response{Probe: &wire.ProbeReply{Sees: w.incarnations([]string{"a", "b"})}})
		return f
	}
	unheard := New(w.nodes[0].cfg, Durable{})
	for _, c := range []struct {
		name string
		f    *Formation
		want string
	}{
		{"ready", w.seeing("b", "c"), reasoncode.WaitingForCoordinator},
		{"alone", w.seeing(), "too_few_eligible"},
		{"not asked yet", unheard, "waiting_for_first_answer"},
		{"same name", twin(func(h *wire.Hello) { h.Self.Name = "a" }), "same_name"},
		{"same address", twin(func(h *wire.Hello) { h.Self.PeerAddr = "a" }), "same_address"},
		{"one only joins", twin(func(h *wire.Hello) { h.Expect = 0 }), "joins_only"},
	} {
		why := c.f.Why()
		if !slices.ContainsFunc(why, func(r event.Reason) bool { return r.Code == c.want }) {
			t.Errorf("%s: %+v, want %s", c.name, why, c.want)
		}
		for _, r := range why {
			if r.Text == "" || r.WayOut == "" {
				t.Errorf("%s: %+v", c.name, r)
			}
		}
	}
}
