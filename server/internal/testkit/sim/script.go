package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// Script is the list of faults and operator commands of a run, ordered by time. It
// depends only on the seed.
type Script []Fault

// Fault is one fault or operator command in a [Script]. It names nodes by their indexes, modulo the number of nodes.
type Fault struct {
	At   instant
	Kind string
	A, B int
	N    uint64 // random number for further choices
}

// String returns the fault as it appears in transcripts.
func (f Fault) String() string {
	return fmt.Sprintf("%.3fs %s a=%d b=%d n=%d", float64(f.At)/float64(second), f.Kind, f.A, f.B, f.N%1000)
}

// String returns the faults, one per line.
func (s Script) String() string {
	var b strings.Builder
	for _, f := range s {
		fmt.Fprintln(&b, "  "+f.String())
	}
	return b.String()
}

type kind struct {
	kind   string
	weight int
	do     func(*World, Fault)
}

// minSkew is the smallest factor by which a node's tick interval is multiplied. At 0.5, the node's clock runs twice
// as fast as simulated time.
const minSkew = 0.5

// kinds lists the possible faults and operator commands. An entry is chosen with a
// probability in proportion to its weight.
var kinds = []kind{
	{"isolate", 8, func(w *World, f Fault) { w.isolate(w.node(f.A)) }},
	{"one way", 5, func(w *World, f Fault) { w.net.cut[[2]string{w.node(f.A).host, w.node(f.B).host}] = true }},
	{"split", 5, (*World).split},
	{"heal", 18, func(w *World, _ Fault) { w.net.reconnect() }},
	{"storm", 6, (*World).storm},
	{"calm", 6, func(w *World, _ Fault) { w.net.repair() }},
	{"kill", 9, func(w *World, f Fault) { w.node(f.A).kill() }},
	{"power", 9, func(w *World, f Fault) { w.node(f.A).crash(crashfs.Mode(f.N%uint64(crashfs.Modes)), f.N) }},
	{"power in the midst", 12, (*World).powerLater},
	{"kill all", 1, (*World).killAll},
	{"damage after a commit", 6, (*World).damageAfterCommit},
	{"start", 22, func(w *World, f Fault) { w.node(f.A).start() }},
	{"start all", 6, func(w *World, _ Fault) { w.startAll() }},
	{"slow disk", 3, func(w *World, f Fault) { w.node(f.A).disk.slow = instant(f.N%300) * millisecond }},
	{"stalled disk", 4, func(w *World, f Fault) { w.node(f.A).disk.stalled = true }},
	{"stall the leader's disk", 3, func(w *World, _ Fault) { w.onLeader(func(n *node) { n.disk.stalled = true }) }},
	{"full disk", 2, func(w *World, f Fault) { w.node(f.A).disk.full = true }},
	{"mended disk", 4, func(w *World, f Fault) { w.node(f.A).repairDisk() }},
	{"failing disk", 4, (*World).failLater},
	{"clock", 3, func(w *World, f Fault) { w.node(f.A).skew = minSkew + float64(f.N%16)/10 }},
	{"pause", 5, func(w *World, f Fault) { w.node(f.A).pause(instant(f.N%4000) * millisecond) }},
	{"join", 9, func(w *World, _ Fault) { w.ops.join() }},
	{"leave", 3, (*World).leave},
	{"remove", 3, (*World).remove},
	{"transfer", 4, (*World).transfer},
	{"trigger", 30, (*World).addTrigger},
	{"kill the leader", 6, func(w *World, _ Fault) { w.onLeader((*node).kill) }},
	{"isolate the leader", 6, func(w *World, _ Fault) { w.onLeader(w.isolate) }},
	{"restart the leader", 3, (*World).restartLeader},
	{"feign a crash of the leader", 6, (*World).feignLeaderCrash},
	{"restart the leader's proxy", 2, (*World).restartLeadersProxy},
	{"restart all proxies", 2, (*World).restartAllProxies},
	{"wipe", 8, (*World).wipe},
	{"backup", 12, (*World).backup},
	{"restore", 10, (*World).restore},
	{"clone", 4, (*World).clone},
	{"move", 3, (*World).move},
	{"replace", 2, func(w *World, f Fault) { w.replaceLost(w.node(f.A).member()) }},
	{"policy", 9, (*World).setPolicy},
	{"pause changes", 3, (*World).pauseChanges},
	{"resume changes", 5, (*World).resumeChanges},
	{"stop", 9, (*World).stop},
	{"stop together", 3, (*World).stopTogether},
	{"zone down", 3, (*World).zoneDown},
	{"zone cut", 3, (*World).zoneCut},
	{"announce", 6, (*World).announce},
	{"withdraw", 1, (*World).withdraw},
	{"promote", 5, (*World).promote},
	{"firewall", 4, func(w *World, f Fault) { w.firewall(w.node(f.A), f.N%3 > 0) }},
	{"lose appends", 2, func(w *World, f Fault) { w.net.noAppends[w.node(f.A).host] = true }},
	{"namesake", 2, (*World).duplicateName},
}

// keyKinds lists further faults and commands for simulations of the etcd-compatible store.
var keyKinds = []kind{
	{"compact", 14, (*World).compact},
	{"isolate the leader", 8, func(w *World, _ Fault) { w.onLeader(w.isolate) }},
	{"feign a crash of the leader", 8, (*World).feignLeaderCrash},
	{"pause the leader", 8, func(w *World, f Fault) { w.onLeader(func(n *node) { n.pause(instant(f.N%6000) * millisecond) }) }},
}

// newScript generates a random list of faults and operator commands.
func newScript(seed uint64, p plan) Script {
	trouble, kinds := p.trouble, kinds
	if p.keyspace {
		kinds = slices.Concat(kinds, keyKinds)
	}
	if p.hasWitness() {
		kinds = slices.Concat(kinds, witnessKinds)
	}
	r := rand.New(rand.NewPCG(seed, 4))
	total := 0
	for _, k := range kinds {
		total += k.weight
	}
	var s Script
	at := instant(r.Int64N(int64(8 * second)))
	for at < trouble {
		x := r.IntN(total)
		for _, k := range kinds {
			if x -= k.weight; x < 0 {
				s = append(s, Fault{At: at, Kind: k.kind, A: r.IntN(maxNodes), B: r.IntN(maxNodes), N: r.Uint64()})
				break
			}
		}
		at += instant(r.Int64N(int64(700 * millisecond)))
	}
	if p.hasRegions() {
		addRegionFaults(seed, s)
	}
	return s
}

// runFault carries out one fault or operator command of the run's script.
func (w *World) runFault(f Fault) {
	w.logf("fault: %s", f)
	for _, k := range slices.Concat(kinds, keyKinds, witnessKinds, regionKinds) {
		if k.kind == f.Kind {
			k.do(w, f)
			break
		}
	}
	for _, p := range w.running() {
		p.settle()
	}
}

func (w *World) onLeader(do func(*node)) {
	if l := w.leader(); l != nil {
		do(l.node)
	}
}

func (w *World) isolate(n *node) {
	for _, o := range w.nodes {
		if o != n {
			w.net.separate(n, o)
		}
	}
}

// split partitions the network in two. Bit i of f.N selects the side of node i.
func (w *World) split(f Fault) {
	for i, a := range w.nodes {
		for j, b := range w.nodes {
			if f.N>>i&1 != f.N>>j&1 {
				w.net.cut[[2]string{a.host, b.host}] = true
			}
		}
	}
}

// storm makes the network lose, repeat, delay and reorder messages.
func (w *World) storm(f Fault) {
	w.net.loss = float64(f.N%20) / 100
	w.net.twice = float64(f.N/20%20) / 100
	w.net.reorder = float64(f.N/400%20) / 100
	w.net.delay = instant(f.N/8000%8) * 30 * millisecond
	w.net.streams = float64(f.N/64000%5) / 5
}

func (w *World) powerLater(f Fault) {
	d := &w.node(f.A).disk
	d.cut, d.mode, d.seed = 1+int(f.N%12), crashfs.Mode(f.N/12%uint64(crashfs.Modes)), f.N
}

func (w *World) failLater(f Fault) {
	d := &w.node(f.A).disk
	d.failing, d.onSync, d.seed = true, f.N%2 == 0, f.N
}

func (w *World) killAll(f Fault) {
	for i, n := range w.nodes {
		if f.N%2 == 0 {
			n.kill()
		} else {
			n.crash(crashfs.Mode(f.N/2%uint64(crashfs.Modes)), f.N+uint64(i))
		}
	}
}

func (w *World) startAll() {
	for _, n := range w.nodes {
		n.start()
	}
}

// repairDisk ends all faults of the disk.
func (n *node) repairDisk() { n.disk = diskFaults{node: n} }

// member returns the node's process if it can take operators' requests, or nil.
func (n *node) member() *process {
	if n.up() && n.proc.alive() && n.proc.m.InCluster() && len(n.proc.view.Membership.Members) > 0 && !n.paused() {
		return n.proc
	}
	return nil
}

func (w *World) leave(f Fault) {
	if p := w.node(f.A).member(); p != nil && len(w.ops.lost()) == 0 {
		w.ops.remove(p, p.self.NodeID, "itself")
	}
}

func (w *World) remove(f Fault) {
	p := w.node(f.A).member()
	if p == nil || len(w.ops.lost()) > 0 {
		return
	}
	ms := p.view.Membership.Members
	m := ms[f.B%len(ms)]
	if f.N%3 == 0 {
		w.ops.removeBelowFloor(p, m.ID, m.Name)
		return
	}
	w.ops.remove(p, m.ID, m.Name)
}

func (w *World) transfer(f Fault) {
	p := w.node(f.A).member()
	if p == nil {
		return
	}
	ms := p.view.Membership.Members
	m := ms[f.B%len(ms)]
	w.ops.transfer(p, m.ID, m.Name)
}

// wipe empties a node's disk as soon as the cluster can survive the loss. The node restarts with a new ID, and replaces
// its old member.
func (w *World) wipe(f Fault) {
	w.wipeBy(f, w.now+5*second)
}

func (w *World) wipeBy(f Fault, until instant) {
	n := w.node(f.A)
	switch {
	case n.inc.IsZero() || w.healing || w.now > until:
		return
	case !w.ops.mayWipe(n):
		w.after(200*millisecond, "wipe", func() { w.wipeBy(f, until) })
		return
	}
	w.saw(diskWiped)
	n.wipe()
	n.start()
}

// replaceLost asks p to remove the members whose disk is gone.
func (w *World) replaceLost(p *process) {
	if p == nil {
		return
	}
	for _, m := range w.ops.lost() {
		w.ops.remove(p, m.ID, m.Name+", whose disk is lost")
	}
}

// zoneOf returns the zone of the n-th machine.
func (w *World) zoneOf(n int) string {
	if w.plan.zones == 0 {
		return ""
	}
	if w.plan.hasRegions() {
		return w.plan.zonesIn([]string{east, west}[n/regionSize%2])[n%w.plan.zones]
	}
	return fmt.Sprintf("z%d", 1+n%w.plan.zones)
}

// zone returns the machines in the same zone as the node that f names, or nil if the cluster has no zones.
func (w *World) zone(f Fault) (struck []*node) {
	for _, n := range w.nodes {
		if n.zone != "" && n.zone == w.node(f.A).zone {
			struck = append(struck, n)
		}
	}
	return struck
}

// zoneDown kills everything in a zone.
func (w *World) zoneDown(f Fault) {
	struck := w.zone(f)
	for _, n := range struck {
		n.kill()
	}
	if len(struck) > 0 {
		w.saw(zoneDown)
	}
}

// zoneCut disconnects a zone from the others.
func (w *World) zoneCut(f Fault) {
	struck := w.zone(f)
	if len(struck) > 0 {
		w.saw(zoneCut)
	}
	for _, a := range struck {
		for _, b := range w.nodes {
			if b.zone != a.zone {
				w.net.separate(a, b)
			}
		}
	}
}
