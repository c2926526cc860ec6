package formation

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// diskStates holds the combined states of all disks that an exploration
// reached, with one world state for each.
type diskStates struct {
	mu    sync.Mutex
	slots map[uint64]uint32
}

func (o *diskStates) look(p *worldState) {
	var sum uint64
	for h, s := range p.nodes {
		sum += diskSum(h, s.nth, s.n.disk)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, ok := o.slots[sum]; !ok {
		o.slots[sum] = p.slot
	}
}

func diskSum(host, nth int, d Durable) uint64 {
	h := sha256.Sum256(appendDurable([]byte{byte(host), byte(nth)}, d))
	return binary.LittleEndian.Uint64(h[:])
}

// exploreDisks runs a complete exploration.
func exploreDisks(t *testing.T, s scope) (*explorer, *diskStates) {
	x, o := newExplorer(s), &diskStates{slots: map[uint64]uint32{}}
	x.look = o.look
	x.search(runtime.GOMAXPROCS(0))
	if f := x.fault.Load(); f != nil || !x.whole {
		t.Fatalf("%s: complete: %v, fault: %v", s, x.whole, f)
	}
	return x, o
}

// TestReductionsLoseNothing checks that the reduced search reaches the same
// states of all disks as one that takes every step separately.
func TestReductionsLoseNothing(t *testing.T) {
	scopes := []scope{
		{seeds: 2, crashes: 1, wipes: 1, attempts: 2},
		{seeds: 3, crashes: 1, attempts: 2},
		{open: 3, expect: 2, crashes: 1, attempts: 2},
		{seeds: 2, crashes: 1, moves: 1, attempts: 2},
		{seeds: 2, wipes: 1, abandons: 1, attempts: 2},
	}
	if depth.Reduced() && !*deep {
		scopes = scopes[:1]
	}
	if *deep {
		scopes = append(scopes,
			scope{seeds: 2, crashes: 1, wipes: 2, attempts: 2},
			scope{seeds: 3, wipes: 1, attempts: 2},
			scope{open: 3, expect: 2, wipes: 1, attempts: 2})
	}
	for _, s := range scopes {
		_, reduced := exploreDisks(t, s)
		s.literal = true
		x, all := exploreDisks(t, s)
		for sum, slot := range all.slots {
			if _, ok := reduced.slots[sum]; !ok {
				t.Fatalf("%s: the reduced search doesn't reach\n%s", s, x.trace(slot))
			}
		}
		t.Logf("%s: %d ways to fill the disks", s, len(all.slots))
	}
}

// TestExplorerCoversTime checks that the explorer, which has no clocks, reaches
// every state of the disks that occurs with clocks, retries and delays.
func TestExplorerCoversTime(t *testing.T) {
	depth.Slow(t)
	scopes, runs := []scope{
		{seeds: 3, wipes: 1, attempts: 2},
		{open: 3, expect: 2, wipes: 1, attempts: 2},
		{seeds: 3, moves: 1, attempts: 2},
	}, uint64(depth.Share(300))
	if depth.Reduced() && !*deep {
		scopes = scopes[:1]
	}
	if *deep {
		scopes, runs = append(scopes, scope{seeds: 3, wipes: 1, crashes: 1, attempts: 2},
			scope{open: 4, expect: 3, crashes: 1, attempts: 2}), 3000
	}
	for _, s := range scopes {
		x, possible := exploreDisks(t, s)
		met := possible.compare(t, x, runs)
		t.Logf("%s: met %d of %d ways to fill the disks", s, met, len(possible.slots))
	}
}

// compare runs nodes with clocks the given number of times and checks that the
// explorer has reached each state of their disks. It returns the number of
// different states.
func (o *diskStates) compare(t *testing.T, x *explorer, runs uint64) int {
	met := map[uint64]bool{}
	for seed := range runs {
		w := x.timed(seed)
		for range 300 {
			w.step()
			if w.attempts > x.attempts {
				break
			}
			sum := w.sum()
			if _, ok := o.slots[sum]; !ok {
				t.Fatalf("%s, seed %d: the explorer doesn't reach\n%s%s", x.scope, seed, w.story.String(), w.state())
			}
			met[sum] = true
		}
	}
	return len(met)
}

// timedWorld is a world with clocks that has the nodes of an exploration and at
// most its faults.
type timedWorld struct {
	*world
	x        *explorer
	r        *rand.Rand
	hosts    []machine
	left     budget
	attempts int
	story    strings.Builder
}

// machine holds what the explorer knows of a host in addition to its disk.
type machine struct {
	disk
	nonce    int
	spent    bool
	promised wire.Ballot
}

func (x *explorer) timed(seed uint64) *timedWorld {
	w := &timedWorld{world: newWorld(), x: x, r: rand.New(rand.NewPCG(seed, 2)), left: x.first().left}
	w.log = func(format string, args ...any) { fmt.Fprintf(&w.story, format+"\n", args...) }
	w.crash = func(n *node) int {
		if w.left.crashes == 0 || w.r.IntN(40) > 0 {
			return 0
		}
		w.left.crashes--
		w.logf("%s: crashes", n.host)
		return 1 + w.r.IntN(2)
	}
	for h := range x.hosts {
		w.hosts = append(w.hosts, machine{disk: disk{h, 0}})
		w.nodes = append(w.nodes, &node{host: x.hosts[h], cfg: x.cfg[h]})
		w.nodes[h].setInc(x.incarnation(disk{h, 0}))
	}
	return w
}

// step does one random thing.
func (w *timedWorld) step() {
	h := w.r.IntN(len(w.nodes))
	n := w.nodes[h]
	switch i := w.r.IntN(100); {
	case i < 30:
		w.tick(n)
	case i < 40:
		w.boot(h)
	case i < 42 && n.up && w.left.crashes > 0:
		w.left.crashes--
		w.logf("%s: crashes", n.host)
		w.stop(n)
	case i < 43 && w.left.moves > 0 && h < w.x.seeds && n.disk.Genesis != nil:
		w.left.moves--
		w.move(h)
	case i < 44 && w.left.wipes > 0 && h != w.x.spare:
		w.left.wipes--
		w.erase(h)
	case len(w.inFlight) > 0:
		i := w.r.IntN(len(w.inFlight))
		m := w.inFlight[i]
		if w.r.IntN(5) > 0 {
			w.inFlight = slices.Delete(w.inFlight, i, i+1)
		}
		if w.r.IntN(8) > 0 {
			w.deliver(m)
		}
	}
	for h, n := range w.nodes {
		w.hosts[h].observe(n, w)
	}
}

// observe counts attempts and records whether the node has created a genesis
// since its last start.
func (m *machine) observe(n *node, w *timedWorld) {
	if p := n.disk.Promised; p != m.promised {
		m.promised = p
		if p.Node == n.cfg.Self.Incarnation {
			w.attempts++
		}
	}
	if n.disk.Genesis != nil {
		m.spent = m.spent || bytes.Equal(must(wire.DecodeGenesis(n.disk.Genesis)).Nonce, n.cfg.Nonce)
	}
}

func (w *timedWorld) boot(h int) {
	n, m := w.nodes[h], &w.hosts[h]
	if n.up || h == w.x.spare && m.nth == 0 {
		return
	}
	if m.spent {
		m.nonce, m.spent = m.nonce+1, false
	}
	n.up = true
	n.boot++
	n.cfg.Nonce = nonceOf(m.disk, m.nonce)
	if !n.member() {
		n.f = New(n.cfg, n.disk)
		w.drain(n)
	}
}

func (w *timedWorld) erase(h int) {
	n, m := w.nodes[h], &w.hosts[h]
	w.stop(n)
	n.disk = Durable{}
	w.wiped[n.cfg.Self.Incarnation] = true
	*m = machine{disk: disk{h, m.nth + 1}}
	n.setInc(w.x.incarnation(m.disk))
	w.logf("%s: wiped", n.host)
}

// move moves a disk to the spare host.
func (w *timedWorld) move(h int) {
	n, m, to := w.nodes[h], w.hosts[h], w.x.spare
	w.stop(n)
	w.hosts[to] = machine{disk: w.x.diskAtSpare(m.disk), nonce: m.nonce + 1, promised: m.promised}
	w.nodes[to].disk, w.nodes[to].cfg.Self = n.disk, w.x.identity(w.hosts[to].disk)
	n.disk = Durable{}
	w.hosts[h] = machine{disk: disk{h, m.nth + 1}}
	n.setInc(w.x.incarnation(w.hosts[h].disk))
	w.logf("%s: moved to %s", n.host, w.nodes[to].host)
}

func (w *timedWorld) sum() uint64 {
	var sum uint64
	for h, n := range w.nodes {
		sum += diskSum(h, w.hosts[h].nth, n.disk)
	}
	return sum
}
