package formation

// These tests show the limits of the guarantees in docs/operate/members/formation.md. If one
// fails, a limit has changed, and that page must be updated.

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// movedWhileForming returns three founders, of which a was founded and
// disconnected before it could tell the others. Then a's disk was moved to
// address d, and a blank node was started at the old address.
func movedWhileForming(t *testing.T) (w *world, old *node) {
	t.Helper()
	w = threeFounders()
	w.crash = func(n *node) int {
		if n.host == "a" && n.f.done {
			return 2
		}
		return 0
	}
	w.startAll()
	w.run(5)
	w.crash = nil
	a := w.at("a")
	if a.up || !a.disk.Founded {
		t.Fatalf("a is %s", describe(a.disk))
	}
	for _, h := range []string{"b", "c"} {
		if n := w.at(h); n.disk.Stage != wire.Accepted {
			t.Fatalf("%s is %s", h, describe(n.disk))
		}
		w.stop(w.at(h))
	}
	moved := *a
	moved.host, moved.cfg.Self.PeerAddr = "d", "d"
	w.wipe(a)
	delete(w.wiped, moved.cfg.Self.Incarnation) // its disk is at d, not wiped
	w.nodes = append(w.nodes, &moved)
	return w, &moved
}

// TestMovedFounderIsConsideredLost shows a limit: if another disk responds at a
// founder's seed address, the founder's own disk is considered lost. If it was
// only moved, it remains alone in its own cluster, which can decide nothing.
func TestMovedFounderIsConsideredLost(t *testing.T) {
	w, old := movedWhileForming(t)
	for _, h := range []string{"a", "b", "c"} {
		w.start(w.at(h))
	}
	w.run(200)
	id := w.at("b").disk.ClusterID
	for _, h := range []string{"a", "b", "c"} {
		if n := w.at(h); !n.member() || n.disk.ClusterID != id {
			t.Fatalf("%s is %s", h, describe(n.disk))
		}
	}
	if id == old.disk.ClusterID || w.members(old.disk.ClusterID, false) != 1 {
		t.Fatalf("the moved founder is not alone in its cluster\n%s", w.state())
	}
}

// movedFoundsAlone continues after movedWhileForming. The moved founder meets
// c, which has promised to found without it but has not accepted. These two are
// a quorum and may hold data. Then c loses its disk and the moved founder goes
// down. b has accepted a genesis without it.
func movedFoundsAlone(t *testing.T) (w *world, old *node) {
	t.Helper()
	w, old = movedWhileForming(t)
	w.hold = "accept"
	for _, h := range []string{"a", "b", "c"} {
		w.start(w.at(h))
	}
	a, b, c := w.at("a"), w.at("b"), w.at("c")
	for i := 0; bytes.Equal(b.disk.Genesis, old.disk.Genesis) && i < 50; i++ {
		w.run(1)
	}
	w.hold, w.held = "", nil
	w.stop(a)
	w.stop(b)
	w.start(old)
	c.f.PeerConnected(old.hello()) // members connect to the other founders
	w.drain(c)
	w.run(20)
	if w.members(old.disk.ClusterID, true) != 2 {
		t.Fatalf("c and the moved founder are not a quorum\n%s", w.state())
	}
	w.stop(old)
	w.wipe(c)
	return w, old
}

// TestMovedFounderDoesNotFork checks that nodes that accepted a genesis without
// the moved founder know that both founders are missing.
func TestMovedFounderDoesNotFork(t *testing.T) {
	w, old := movedFoundsAlone(t)
	first := old.disk.ClusterID
	for _, h := range []string{"a", "b", "c"} {
		w.start(w.at(h))
	}
	w.run(300)
	if len(w.genesis) > 1 || w.members(first, false) != 1 {
		t.Fatalf("a second cluster\n%s", w.state())
	}
	var says []string
	for _, n := range w.nodes[:3] {
		for _, r := range n.f.Why() {
			says = append(says, r.Code+" "+r.Text)
		}
	}
	want := func(s string) bool {
		return strings.HasPrefix(s, "accepted_genesis_blocks"+" ") && strings.Contains(s, "a (incarnation 01") &&
			strings.Contains(s, "c (incarnation 03")
	}
	if !slices.ContainsFunc(says, want) {
		t.Errorf("no reason names the missing founders: %v", says)
	}
	w.start(old)
	w.run(200)
	if len(w.genesis) > 1 || w.members(first, false) != 1 {
		t.Errorf("a second cluster after the moved founder returned\n%s", w.state())
	}
}

// TestAllWipedFoundAgain shows a limit: if all disks of a cluster are gone,
// nobody remembers it. One remaining disk is enough to prevent a second
// founding.
func TestAllWipedFoundAgain(t *testing.T) {
	for left := range 2 {
		w := threeFounders()
		w.startAll()
		w.run(20)
		w.checkOneCluster(t, "founded")
		first := w.at("a").disk.ClusterID
		for _, n := range w.nodes {
			w.stop(n)
		}
		for _, n := range w.nodes[left:] {
			w.wipe(n)
		}
		w.startAll()
		w.run(300)
		if got := w.members(first, true); got != left {
			t.Fatalf("%d are in the first cluster", got)
		}
		if again := len(w.genesis) > 1; again != (left == 0) {
			t.Fatalf("%d disks left: founded again: %v\n%s", left, again, w.state())
		}
	}
}

// TestSingleFoundsAgain shows a limit: a node with Single asks nobody. With a
// new disk it founds a new cluster, unless a member of the old one dials it.
func TestSingleFoundsAgain(t *testing.T) {
	w := newWorld()
	a := w.add("a", Single, nil, 1)
	w.startAll()
	first := a.disk.ClusterID
	w.wipe(a)
	w.start(a)
	if !a.disk.Founded || a.disk.ClusterID == first {
		t.Fatalf("a is %s", describe(a.disk))
	}
}

// TestGroupsThatNeverMetBothFound shows a limit of Dynamic: two groups of the
// expected size that have none of each other's addresses both found a cluster.
func TestGroupsThatNeverMetBothFound(t *testing.T) {
	w := dynamicWorld(6, 3, func(host int, all []string) []string { return all[host/3*3:][:3] })
	w.startAll()
	w.run(100)
	if got := len(w.clusters()); got != 2 {
		t.Fatalf("%d clusters\n%s", got, w.state())
	}
	late := w.add("g", Dynamic, []string{"a", "f"}, 9)
	late.cfg.Expect = 3
	w.start(late)
	w.run(100)
	if why := late.f.Why(); late.disk.stage() != wire.Blank || len(why) != 1 || why[0].Code != reasoncode.ConflictTwoClusters {
		t.Fatalf("the node that sees both clusters is %s and gives the reasons %+v", describe(late.disk), why)
	}
}
