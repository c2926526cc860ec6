package formation

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

// TestConflictingGeneses checks two conflicting geneses: of four nodes that expect
// three, two have accepted one genesis and two another, and a founder of the
// second has lost its disk. No rule gives up either. The reason says so and
// names the lost founder, and an operator can resolve the conflict.
func TestConflictingGeneses(t *testing.T) {
	w := dynamicWorld(4, 3, everybody)
	hosts := []string{"a", "b", "c", "d"}
	lost := w.at("b").cfg.Self
	w.wipe(w.at("b"))
	self := func(h string) wire.Identity { return w.at(h).cfg.Self }
	hold := func(counter uint64, founders []wire.Identity, at ...string) {
		slices.SortFunc(founders, func(a, b wire.Identity) int { return a.Incarnation.Compare(b.Incarnation) })
		g := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: w.at("a").cfg.Cluster, Founders: founders, Nonce: []byte{byte(counter)}}
		b := wire.Ballot{Counter: counter, Node: self(at[0]).Incarnation}
		for _, h := range at {
			w.at(h).disk = Durable{Stage: wire.Accepted, Promised: b, Accepted: b, Genesis: g.Encode()}
		}
	}
	hold(1, []wire.Identity{self("a"), self("b"), self("c")}, "a", "b")
	hold(2, []wire.Identity{lost, self("c"), self("d")}, "c", "d")
	for _, h := range hosts {
		w.start(w.at(h))
	}
	w.run(400)
	if len(w.genesis) > 0 {
		t.Fatalf("a cluster was founded although no rule allows it\n%s", w.state())
	}
	told := false
	for _, h := range hosts {
		for _, r := range w.at(h).f.Why() {
			told = told || r.Code == "accepted_genesis_blocks" &&
				strings.Contains(r.Text, "conflicting attempts") && strings.Contains(r.WayOut, "--gone b`")
		}
	}
	if !told {
		t.Fatalf("no reason names the conflict\n%s", w.state())
	}
	for _, h := range []string{"c", "d"} {
		if code := w.abandon(h, lost.Incarnation.String()); code != "" {
			t.Fatalf("at %s: %q", h, code)
		}
	}
	w.run(400)
	if !w.allIn() || len(w.genesis) != 1 {
		t.Fatalf("no cluster was founded\n%s", w.state())
	}
}
