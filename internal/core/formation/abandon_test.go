package formation

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// blockedWorld returns a world in which a, b and c have accepted the same
// genesis, proposed by c. c is gone, and so are the hosts in gone.
func blockedWorld(t *testing.T, gone ...string) *world {
	t.Helper()
	w := threeFounders()
	w.nodes[0].setInc(incarnation(3)) // so that c coordinates
	w.nodes[2].setInc(incarnation(1))
	w.nextInc = 3
	w.lose = "accepted"
	w.startAll()
	w.run(3)
	w.lose = ""
	for _, n := range w.nodes {
		if n.disk.Stage != wire.Accepted {
			t.Fatalf("%s: %s", n.host, describe(n.disk))
		}
	}
	w.inFlight = nil
	for _, h := range append(gone, "c") {
		w.stop(w.at(h))
	}
	w.run(4 * retryTicks)
	return w
}

// abandon runs Abandon on a host. It returns the code of the refusal, or "".
func (w *world) abandon(host string, gone ...string) string {
	n := w.at(host)
	err := n.f.Abandon(gone)
	w.drain(n)
	if no, ok := errors.AsType[*wire.Nack](err); ok {
		return no.Code
	}
	return ""
}

// TestAbandonIsChecked checks that Abandon refuses lists of lost founders that
// contradict what the node sees.
func TestAbandonIsChecked(t *testing.T) {
	w := blockedWorld(t)
	c := w.at("c").cfg.Self.Incarnation.String()
	for _, x := range []struct {
		gone []string
		want string
	}{
		{nil, codeNotAllNamed},
		{[]string{"b"}, codeNotAllNamed},
		{[]string{"c", "b"}, codeStillThere},
		{[]string{"c", "a"}, codeStillThere},
		{[]string{"d"}, codeNoFounder},
		{[]string{c, "c"}, ""},
		{[]string{"c"}, codeNothingAccepted},
	} {
		if got := w.abandon("a", x.gone...); got != x.want {
			t.Errorf("gone %q: %q, want %q", x.gone, got, x.want)
		}
	}
	w = blockedWorld(t)
	w.start(w.at("c"))
	f := New(w.at("a").cfg, w.at("a").disk)
	var no *wire.Nack
	if err := f.Abandon([]string{"c"}); !errors.As(err, &no) || no.Code != wire.CodeBeingAsked {
		t.Errorf("directly after the start: %v", err)
	}
}

// TestAbandonedGenesisFoundsNothing checks that a founder that returns with an abandoned
// genesis can't found anything by it.
func TestAbandonedGenesisFoundsNothing(t *testing.T) {
	w := blockedWorld(t)
	old := w.at("a").disk.Genesis
	for _, h := range []string{"a", "b"} {
		if code := w.abandon(h, "c"); code != "" {
			t.Fatal(code)
		}
		if d := w.at(h).disk; d.Stage != wire.Promised || d.Genesis != nil || len(d.Abandoned) != 1 {
			t.Fatalf("%s saved %+v", h, d)
		}
		w.stop(w.at(h))
		w.start(w.at(h)) // from the disk
	}
	w.startAll()
	w.run(400)
	if ids := w.clusters(); len(ids) > 0 {
		t.Fatalf("founded %v by an abandoned genesis\n%s", ids, w.state())
	}
	refused := w.at("c").f.Why()
	if !slices.ContainsFunc(refused, func(r event.Reason) bool { return strings.Contains(r.Text, "abandoned") }) {
		t.Errorf("c doesn't say why: %+v", refused)
	}
	w.wipe(w.at("c"))
	w.startAll()
	w.run(200)
	w.checkOneCluster(t, "with c wiped")
	if wire.GenesisID(old) == w.clusters()[0] {
		t.Error("the node was founded by the abandoned genesis")
	}
}

// TestAbandonNeedsEveryRemainingFounder checks that nobody founds while one of two
// remaining founders still holds the genesis.
func TestAbandonNeedsEveryRemainingFounder(t *testing.T) {
	hosts := []string{"a", "b", "c", "d", "e"}
	w := newWorld()
	for i, h := range hosts {
		w.add(h, Static, hosts, byte(i+1))
	}
	w.lose = "accepted"
	w.startAll()
	w.run(3)
	w.lose = ""
	w.inFlight = nil
	for _, h := range hosts[2:] { // a majority, so that no rule gives up the genesis
		w.wipe(w.at(h))
	}
	w.startAll()
	w.run(200)
	says := func(host string, words ...string) {
		t.Helper()
		for _, r := range w.at(host).f.Why() {
			ok := r.Code == "accepted_genesis_blocks"
			for _, x := range words {
				ok = ok && strings.Contains(r.Text+r.WayOut, x)
			}
			if ok {
				return
			}
		}
		t.Fatalf("%s doesn't say %q\n%s", host, words, w.state())
	}
	says("a", "muster abandon-genesis --gone c,d,e", "each of a and b")
	if code := w.abandon("a", hosts[2:]...); code != "" {
		t.Fatal(code)
	}
	w.run(200)
	if len(w.clusters()) > 0 {
		t.Fatalf("founded although b still holds the genesis\n%s", w.state())
	}
	if code := w.abandon("b", hosts[2:]...); code != "" {
		t.Fatal(code)
	}
	w.run(100)
	w.checkOneCluster(t, "both told")
}

// TestWrongAbandonLeadsToTwoClusters shows that a wrong decision of the operator leads to
// two clusters: b and c are declared lost but have founded one.
func TestWrongAbandonLeadsToTwoClusters(t *testing.T) {
	w := threeFounders()
	w.hold = "commit"
	w.startAll()
	w.run(3)
	w.hold = ""
	for _, m := range w.held {
		if m.to != "c" {
			w.deliver(m)
		}
	}
	w.inFlight = nil
	if got := w.at("c").disk.Stage; got != wire.Accepted || !w.at("a").member() || !w.at("b").member() {
		t.Fatalf("the test did not reach the state that it needs\n%s", w.state())
	}
	for _, h := range []string{"a", "b", "c"} {
		w.stop(w.at(h))
	}
	others := []string{"c", "d", "e"}
	w.at("c").cfg.Seeds = others
	w.add("d", Static, others, 8)
	w.add("e", Static, others, 9)
	for _, h := range others {
		w.start(w.at(h))
	}
	w.run(20)
	if code := w.abandon("c", "a", "b"); code != wire.CodeBeingAsked { // c's seeds don't contain them any more
		t.Fatal(code)
	}
	w.run(1)
	if code := w.abandon("c", "a", "b"); code != "" {
		t.Fatal(code)
	}
	w.run(100)
	if !w.at("c").member() || !strings.Contains(w.check(), "two clusters") {
		t.Fatalf("no node reports two clusters: %q\n%s", w.check(), w.state())
	}
}

// TestAbandonNamesFoundersOfReplacedGenesis checks that the operator must also name the
// silent founders of a replaced genesis. The genesis that b abandons replaced
// one by which c and a moved founder had founded a cluster. b forgets that
// genesis too, and the moved founder is not lost.
func TestAbandonNamesFoundersOfReplacedGenesis(t *testing.T) {
	w, old := movedFoundsAlone(t)
	lost := w.at("a").cfg.Self.Incarnation // of the blank node, which responds
	for _, h := range []string{"a", "b", "c"} {
		w.start(w.at(h))
	}
	w.run(300)
	var hint string
	for _, r := range w.at("b").f.Why() {
		hint += r.WayOut
	}
	if !strings.Contains(hint, "--gone a,c` on b") {
		t.Errorf("the way out is %q", hint)
	}
	if code := w.abandon("b", "c"); code != codeNotAllNamed {
		t.Fatalf("without the moved founder: %q", code)
	}
	if code := w.abandon("b", "c", lost.String()); code != codeStillThere {
		t.Fatalf("with the node that replaced it: %q", code)
	}
	w.start(old)
	w.at("b").f.PeerConnected(old.hello())
	w.drain(w.at("b"))
	w.run(20)
	for _, gone := range [][]string{{"c"}, {"a", "c"}} {
		if code := w.abandon("b", gone...); code != codeClusterExists && code != codeStillThere {
			t.Fatalf("%q while the moved founder responds: %q", gone, code)
		}
	}
	w.run(300)
	if len(w.genesis) > 1 {
		t.Fatalf("a second cluster\n%s", w.state())
	}

	w, _ = movedFoundsAlone(t)
	for _, h := range []string{"a", "b", "c"} {
		w.start(w.at(h))
	}
	w.run(300)
	for _, h := range []string{"a", "b"} { // who holds it
		if code := w.abandon(h, "a", "c"); code != "" && code != codeNothingAccepted {
			t.Fatalf("abandon the genesis: %q", code)
		}
	}
	w.run(300)
	if !w.at("a").member() || !w.at("b").member() {
		t.Fatalf("no cluster was founded after the genesis was abandoned\n%s", w.state())
	}
}

// speak lets an operator give up a genesis somewhere. He names whom he knows to
// be gone.
func (c *chaos) speak() {
	n := c.nodes[c.r.IntN(len(c.nodes))]
	if n.f == nil || n.f.accepted == nil || c.r.IntN(4) > 0 {
		return
	}
	var gone []string
	for _, x := range n.f.affectedFounders() {
		if c.wiped[x.Incarnation] {
			gone = append(gone, x.Incarnation.String())
		}
	}
	err := n.f.Abandon(gone)
	c.logf("%s: is told that %q are gone: %v", n.host, gone, err)
	c.abandoned = c.abandoned || err == nil
	c.drain(n)
}

// TestAbandonModel: whatever happens, two clusters never come of an operator's
// word that is true.
func TestAbandonModel(t *testing.T) {
	spoken, runs := 0, depth.Seeds(1000)
	for seed := range uint64(runs) {
		for _, begin := range []func(uint64, int) *chaos{newChaos, newOpenChaos} {
			speaking := func(seed uint64, wipes int) *chaos {
				c := begin(seed, wipes)
				c.operator = c.speak
				return c
			}
			wipes := 1 + int(seed%4)
			c := speaking(seed, wipes)
			if run(c, seed, false) != "" {
				t.Fatal(runSeed(speaking, seed, wipes))
			}
			if c.abandoned {
				spoken++
			}
		}
	}
	if t.Logf("a genesis was given up in %d of %d runs", spoken, 2*runs); spoken < runs/100 {
		t.Error("the operator was almost never accepted")
	}
}
