package formation

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// chaos is a world with random faults, determined by a seed: it loses, repeats
// and reorders messages, and crashes and wipes nodes.
type chaos struct {
	*world
	r      *rand.Rand
	faults bool
	wipes  int   // number of disks that may still be wiped
	alone  *node // the disconnected node, or nil

	operator  func() // sometimes abandons a genesis; nil if there is no operator
	abandoned bool   // and was not refused

	hunting int  // steps until isolateAndWipe ends
	hunted  bool // isolateAndWipe has ended
	trace   strings.Builder
}

func newChaos(seed uint64, wipes int) *chaos {
	c := emptyChaos(seed, wipes)
	var seeds []string
	for i := range 2 + c.r.IntN(4) {
		seeds = append(seeds, string(rune('a'+i)))
	}
	for i, inc := range c.r.Perm(len(seeds)) {
		c.add(seeds[i], Static, seeds, byte(inc+1))
	}
	if c.r.IntN(3) == 0 {
		c.add("y", Static, seeds, byte(len(seeds)+1))
		c.add("z", JoinOnly, seeds[:1], byte(len(seeds)+2))
	}
	return c
}

// newOpenChaos returns a world with dynamic founding, with so few nodes that
// two groups always share one. One node's address is known to all others.
func newOpenChaos(seed uint64, wipes int) *chaos {
	c := emptyChaos(seed, wipes)
	expect := 2 + c.r.IntN(3)
	hosts := make([]string, expect+c.r.IntN(expect))
	for i := range hosts {
		hosts[i] = string(rune('a' + i))
	}
	for i, inc := range c.r.Perm(len(hosts)) {
		var seeds []string
		for k := range 1 + c.r.IntN(len(hosts)) {
			seeds = append(seeds, hosts[(i+1+k)%len(hosts)])
		}
		c.add(hosts[i], Dynamic, seeds, byte(inc+1)).cfg.Expect = expect
	}
	if c.r.IntN(4) == 0 {
		c.add("z", JoinOnly, hosts[:1], byte(len(hosts)+1))
	}
	return c
}

func emptyChaos(seed uint64, wipes int) *chaos {
	c := &chaos{world: newWorld(), r: rand.New(rand.NewPCG(seed, 1)), faults: true, wipes: wipes}
	c.crash = func(*node) int {
		if !c.faults {
			return 0
		}
		switch c.r.IntN(60) {
		case 0:
			return 1
		case 1:
			return 2
		}
		return 0
	}
	return c
}

// step does one random thing.
func (c *chaos) step() {
	if c.operator != nil && c.r.IntN(6) == 0 {
		c.operator()
	}
	n := c.nodes[c.r.IntN(len(c.nodes))]
	switch c.r.IntN(20) {
	case 0, 1, 2, 3:
		c.tick(n)
	case 4, 5:
		c.start(n)
	case 6:
		if c.r.IntN(10) == 0 {
			c.logf("%s: crashes", n.host)
			c.stop(n)
		}
	case 7:
		often := 8
		if n.disk.stage() != wire.Blank {
			often = 2 // more often at critical moments
		}
		if c.r.IntN(often) == 0 && c.wipes > 0 {
			c.wipes--
			c.wipe(n)
			c.logf("%s: wiped, now %02x", n.host, n.cfg.Self.Incarnation[0])
		}
	case 8:
		switch c.r.IntN(12) {
		case 0:
			c.alone = n
		case 1:
			c.alone = nil
		}
	default:
		c.move()
	}
}

// isolateAndWipe waits until some nodes are founded and another is not,
// disconnects that one, and wipes the founded ones.
func (c *chaos) isolateAndWipe() {
	late := slices.IndexFunc(c.nodes, func(n *node) bool { return n.disk.stage() == wire.Accepted })
	founded := slices.ContainsFunc(c.nodes, func(n *node) bool { return n.disk.Founded })
	switch {
	case c.hunting > 0:
		if c.hunting--; c.hunting > 0 {
			return
		}
		for _, n := range c.nodes {
			if n.disk.Founded && c.r.IntN(4) > 0 {
				c.wipe(n)
				c.logf("%s: wiped, now %02x", n.host, n.cfg.Self.Incarnation[0])
			}
		}
		c.alone, c.hunted = nil, true
	case founded && late >= 0:
		c.alone, c.hunting = c.nodes[late], 60
	}
}

// move delivers, loses or repeats a message.
func (c *chaos) move() {
	if len(c.inFlight) == 0 {
		return
	}
	i := 0
	if c.r.IntN(3) == 0 {
		i = c.r.IntN(len(c.inFlight)) // out of order and delayed
	}
	m := c.inFlight[i]
	if c.r.IntN(10) != 0 || len(c.inFlight) > 200 {
		c.inFlight = slices.Delete(c.inFlight, i, i+1)
	}
	if a := c.alone; a != nil && (a.host == m.from) != (a.host == m.to) {
		return
	}
	if c.r.IntN(12) != 0 {
		c.deliver(m)
	}
}

// stopFaults ends all faults and starts all nodes. It runs until all nodes are
// in a cluster, for at most the given number of ticks, and returns how many it
// took.
func (c *chaos) stopFaults(ticks int) (took int) {
	c.faults = false
	for _, n := range c.nodes {
		c.start(n)
	}
	for took < ticks && !c.allIn() {
		c.run(1)
		took++
	}
	return took
}

func (w *world) allIn() bool {
	return !slices.ContainsFunc(w.nodes, func(n *node) bool { return !n.member() })
}

// mayStayBlocked reports whether too many founders are gone for the others to
// continue. These are the cases:
//
//   - A cluster has lost its majority.
//   - A majority of the founders of an accepted genesis is gone, and may have
//     founded a cluster.
//   - Other nodes did not see a node that had accepted a genesis, and founded a
//     cluster with a node that is one of its lost founders and has returned
//     with a new disk.
//   - With dynamic founding, two accepted geneses are in conflict, and one has
//     a lost founder. No rule gives up either, because the nodes of one are not
//     the founders of the other, so an operator has to.
func (w *world) mayStayBlocked() bool {
	for _, n := range w.nodes {
		if n.f != nil && n.f.pinned() {
			return true // it waits for a cluster that may be gone
		}
		for _, id := range n.disk.Abandoned {
			if _, founded := w.genesis[id]; founded {
				return true // the genesis was given up here too early or too late
			}
		}
		if len(n.disk.Abandoned) > 0 && !n.member() && w.isFounder(n.cfg.Self) {
			return true // the same for a genesis that it replaced
		}
		g, ok := w.genesis[n.disk.ClusterID]
		if n.disk.stage() == wire.Accepted {
			g, ok = must(wire.DecodeGenesis(n.disk.Genesis)), true
		}
		if !ok {
			continue
		}
		if slices.ContainsFunc(g.Instead, func(old []wire.Identity) bool { return w.gone(old) >= len(old)/2+1 }) {
			return true
		}
		gone, majority := w.gone(g.Founders), len(g.Founders)/2+1
		overtaken := !n.member() && len(g.Seeds) == 0 && gone > 0 && slices.ContainsFunc(w.nodes, (*node).member)
		rivals := n.disk.stage() == wire.Accepted && len(g.Seeds) == 0 && gone > 0 && slices.ContainsFunc(w.nodes, func(o *node) bool {
			return o.disk.stage() == wire.Accepted && !bytes.Equal(o.disk.Genesis, n.disk.Genesis)
		})
		if rivals || gone >= majority || n.member() && len(g.Founders)-gone < majority || overtaken {
			return true
		}
	}
	return false
}

// isFounder reports whether x is named in a genesis by which a node was
// founded.
func (w *world) isFounder(x wire.Identity) bool {
	for _, g := range w.genesis { // order-free: the result doesn't depend on which one is found
		if g.Has(x.Incarnation) {
			return true
		}
	}
	return false
}

func (w *world) gone(ids []wire.Identity) (n int) {
	for _, x := range ids {
		if w.wiped[x.Incarnation] {
			n++
		}
	}
	return n
}

func must(g wire.Genesis, err error) wire.Genesis {
	if err != nil {
		panic(err)
	}
	return g
}

func (w *world) state() string {
	var b strings.Builder
	for _, n := range w.nodes {
		fmt.Fprintf(&b, "%s/%02x: %s\n", n.host, n.cfg.Self.Incarnation[0], describe(n.disk))
		if n.f != nil {
			for _, r := range n.f.Why() {
				fmt.Fprintf(&b, "   %s: %s\n", r.Code, r.Text)
			}
		}
	}
	return b.String()
}

// historyChecker adds to check the rules about the changes of each disk over
// time.
type historyChecker struct {
	disks map[cluster.Incarnation]Durable
}

func (v *historyChecker) check(w *world) string {
	for _, n := range w.nodes {
		i := n.cfg.Self.Incarnation
		old := v.disks[i]
		switch {
		case n.disk.Promised.Compare(old.Promised) < 0:
			return n.host + " fell back behind its promise"
		case old.Stage == wire.InCluster && n.disk.ClusterID != old.ClusterID:
			return n.host + " changed its cluster"
		}
		v.disks[i] = n.disk
	}
	return w.check()
}

const boundedTicks = 400

// runSeed runs one random world. It returns "" or the error with the
// transcript.
func runSeed(begin func(seed uint64, wipes int) *chaos, seed uint64, wipes int) string {
	if run(begin(seed, wipes), seed, false) == "" {
		return ""
	}
	return run(begin(seed, wipes), seed, true)
}

func run(c *chaos, seed uint64, verbose bool) string {
	if verbose {
		c.log = func(format string, args ...any) { fmt.Fprintf(&c.trace, format+"\n", args...) }
	}
	v := &historyChecker{disks: map[cluster.Incarnation]Durable{}}
	steps := 100 + c.r.IntN(400)
	for range steps {
		c.step()
		if seed%5 == 4 && !c.hunted {
			c.isolateAndWipe()
		}
		if bad := v.check(c.world); bad != "" {
			return fmt.Sprintf("seed %d: %s\n%s%s", seed, bad, c.trace.String(), c.state())
		}
	}
	took := c.stopFaults(boundedTicks)
	if bad := v.check(c.world); bad != "" {
		return fmt.Sprintf("seed %d, in the end: %s\n%s%s", seed, bad, c.trace.String(), c.state())
	}
	if took >= boundedTicks && !c.mayStayBlocked() {
		return fmt.Sprintf("seed %d: not all in a cluster %d ticks after the last fault\n%s%s", seed, took, c.trace.String(), c.state())
	}
	return ""
}

// TestModel checks with random faults that a seed list leads to at most one
// cluster, and that all nodes join it when the faults stop, unless a majority
// of the founders that accepted a genesis is gone.
func TestModel(t *testing.T) {
	for seed := range uint64(depth.Seeds(1200)) {
		if bad := runSeed(newChaos, seed, int(seed%4)); bad != "" {
			t.Fatal(bad)
		}
		if bad := runSeed(newOpenChaos, seed, int(seed%4)); bad != "" {
			t.Fatal(bad)
		}
	}
}

// findsBug reports whether a planted bug is found within the given number of
// runs.
func findsBug(runs uint64, wipes int, plant func(*chaos)) bool {
	for seed := range runs {
		c := newChaos(seed, wipes)
		plant(c)
		if run(c, seed, false) != "" {
			return true
		}
	}
	return false
}

// TestPromiseLostInCrash checks that the model notices a
// promise, an acceptance or a founding that is sent before it is saved, and a
// wiped disk that keeps its incarnation.
func TestPromiseLostInCrash(t *testing.T) {
	for _, stage := range []wire.Stage{wire.Promised, wire.Accepted, wire.InCluster} {
		if !findsBug(400, 0, func(c *chaos) {
			c.forget = func(d Durable) bool { return d.Stage == stage }
		}) {
			t.Errorf("the model did not notice a node that shows the state %s without saving it", stage)
		}
	}
	if !findsBug(4000, 3, func(c *chaos) { c.sameDisk = true }) {
		t.Error("the model did not notice a wiped disk that keeps its incarnation")
	}
}

// TestNoFaultsNoDelay checks that nodes that start together without faults are
// in a cluster within a few ticks, whatever the order of their incarnations.
func TestNoFaultsNoDelay(t *testing.T) {
	for seed := range uint64(200) {
		c := newChaos(seed, 0)
		if took := c.stopFaults(50); took > 3*retryTicks {
			t.Fatalf("seed %d: took %d ticks\n%s%s", seed, took, c.trace.String(), c.state())
		}
		if bad := c.check(); bad != "" {
			t.Fatal(bad)
		}
	}
}

// TestAnyStartOrder: nodes may start in any order with any delay
// between them.
func TestAnyStartOrder(t *testing.T) {
	for seed := range uint64(depth.Share(40)) {
		c := newChaos(seed, 0)
		c.faults = false
		for _, i := range c.r.Perm(len(c.nodes)) {
			c.start(c.nodes[i])
			c.run(c.r.IntN(600))
		}
		c.run(3 * slowRetries * retryTicks)
		if !c.allIn() || c.check() != "" {
			t.Fatalf("seed %d: %s\n%s", seed, c.check(), c.state())
		}
	}
}
