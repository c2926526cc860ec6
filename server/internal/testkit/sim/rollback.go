package sim

import (
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/history"
)

// Raft's invariants don't survive an arbitrary rollback: a quorum that has forgotten entries
// commits others until it meets a member that has them. So such rollbacks come at the end of a
// run, and have checks of their own:
//
//   - A leader commits no entry that only its own disk has.
//   - A disk that is left alone never loses a write that it knows to be committed.
//   - After the faults, all members have the same data, or all have halted and name the same
//     member to keep. Following that advice gives every member the writes of that one.

var (
	rollbackHalted   = expect("a cluster halted after a rollback")
	rollbackHarmless = expect("a cluster went on after a rollback")
)

// rollbackRuns sets how often a run ends with disks being replaced by older copies: in one of this many runs.
const rollbackRuns = 4

// rollbacks holds the state of the checks while disks are replaced by older copies.
type rollbacks struct {
	stored  map[storedEntry][]*node     // the disks that have appended an entry
	held    map[*node]map[string]uint64 // the keys on each disk, with the applied index at which they were first seen
	checked map[*process]uint64         // applied index at the last check
	writes  int
}

type storedEntry struct {
	entryID
	sum uint64
}

// rollBack replaces the disks of some members of a healthy cluster with older copies, while the other members are down
// or unreachable.
func (w *World) rollBack() {
	w.logf("rollbacks begin")
	w.rollbacks = &rollbacks{stored: map[storedEntry][]*node{}, held: map[*node]map[string]uint64{}, checked: map[*process]uint64{}}
	nodes := slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n.gone })
	w.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	away := nodes[:w.rng.IntN(len(nodes)/2+1)]
	rest := nodes[len(away):]
	copies := map[*node]*crashfs.FS{}
	for _, n := range rest {
		w.writeAndDisturb(nil, w.rng.IntN(2))
		if w.rng.IntN(4) == 0 {
			n.kill() // it misses the writes, without any rollback
			continue
		}
		copies[n] = n.fs.Kill()
	}
	w.writeAndDisturb(away, w.rng.IntN(30))
	for _, n := range away {
		w.sendAway(n)
	}
	for _, n := range rest {
		if copies[n] != nil {
			w.logf("%s gets an old copy of its disk", n.host)
			n.kill()
			n.fs, n.stale, n.gone = copies[n], true, false
			delete(w.rollbacks.held, n)
		}
		n.start()
	}
	w.writeAndDisturb(rest, w.rng.IntN(60))
	w.net.repair()
	for _, n := range nodes {
		n.resume()
		if !n.refused {
			n.start()
		}
	}
	w.writeAndDisturb(nodes, w.rng.IntN(10))
	w.checkRollbackOutcome()
}

func (w *World) sendAway(n *node) {
	switch w.rng.IntN(3) {
	case 0:
		n.kill()
	case 1:
		n.pause(60 * second)
	default:
		w.isolate(n)
	}
}

// writeAndDisturb writes new keys for the given number of heartbeat intervals. Meanwhile it occasionally picks one of
// the nodes, and restarts it or makes it the leader.
func (w *World) writeAndDisturb(nodes []*node, heartbeats int) {
	for i := 0; i < heartbeats && w.failure == ""; i++ {
		for range w.rng.IntN(5) {
			if p := w.randomMember(); p != nil {
				w.rollbacks.writes++
				cmd := command{Kind: history.Put, Key: fmt.Sprint("new", w.rollbacks.writes)}.encode()
				p.input("write", w.jitter(heartbeatTime), func() { p.m.Propose(cmd) })
			}
		}
		w.runUntil(w.now + heartbeatTime)
		if len(nodes) == 0 || w.rng.IntN(15) > 0 {
			continue
		}
		switch n, l := nodes[w.rng.IntN(len(nodes))], w.leader(); {
		case n.refused:
		case l != nil && w.rng.IntN(2) == 0:
			l.input("transfer", 0, func() { l.m.TransferLeadership(n.inc.NodeID()) })
		default:
			n.kill()
			n.start()
		}
	}
}

func (r *rollbacks) appending(p *process, entries []*raftpb.Entry) {
	for _, e := range entries {
		if id := (storedEntry{entryID{e.GetIndex(), e.GetTerm()}, sumOf(e)}); !slices.Contains(r.stored[id], p.node) {
			r.stored[id] = append(r.stored[id], p.node)
		}
	}
}

func (r *rollbacks) applying(p *process, entries []*raftpb.Entry) {
	s := &p.view.Status
	if s.State != "leader" || s.Joint || len(p.view.Membership.Voters()) < 3 || p.m.Degraded() != nil {
		return
	}
	for _, e := range entries {
		if e.GetTerm() == s.Term && len(r.stored[storedEntry{entryID{e.GetIndex(), e.GetTerm()}, sumOf(e)}]) == 1 {
			p.node.w.fail("%s commits entry %d, which only its own disk has", p, e.GetIndex())
		}
	}
}

// checkHeld fails the simulation if p has lost a key that its node had applied earlier.
func (r *rollbacks) checkHeld(p *process) {
	if p.node.isWitness() {
		return
	}
	n, state := p.node, &p.machine.(*registers).state
	last, running := r.checked[p]
	if running && last == state.Applied {
		return
	}
	r.checked[p] = state.Applied
	if r.held[n] == nil {
		r.held[n] = map[string]uint64{}
	}
	held := r.held[n]
	if !running { // the disk may not say that the last entries were committed
		maps.DeleteFunc(held, func(_ string, index uint64) bool { return index > max(p.view.Status.Committed, state.Applied) })
	}
	for _, key := range slices.Sorted(maps.Keys(held)) {
		if _, ok := state.Values[key]; !ok && held[key] <= state.Applied {
			n.w.fail("%s had %s at index %d, and lacks it at %d", p, key, held[key], state.Applied)
		}
	}
	for key := range state.Values {
		if held[key] == 0 {
			held[key] = state.Applied
		}
	}
}

// keeps returns the node to recover from, according to p's `muster why` output. It returns nil unless p has halted
// because the members' logs conflict.
func (p *process) keeps() *node {
	for _, r := range p.view.Why {
		for _, n := range p.node.w.nodes {
			if r.Code == reasoncode.ConflictLogsDiffer && n.inc.NodeID() == r.Peer && n.twin == nil {
				return n
			}
		}
	}
	return nil
}

func (w *World) checkRollbackOutcome() {
	var keep *node
	w.runUntil(w.now + 8*election) // so that all members learn of conflicting logs
	w.await(settleTime, func() string {
		running := w.running()
		i := slices.IndexFunc(running, func(p *process) bool { return p.keeps() != nil })
		switch {
		case i >= 0:
			keep = running[i].keeps()
			if slices.ContainsFunc(running, func(p *process) bool { return p.keeps() != keep }) {
				return fmt.Sprintf("%s says to keep %s, but not all others do", running[i], keep.host)
			}
			return ""
		case w.leader() == nil && slices.ContainsFunc(w.nodes, func(n *node) bool { return n.refused || n.stale && n.gone }):
			return "" // too many were refused as old copies; `muster why` says to re-form the cluster
		}
		keep = nil
		return w.sameData()
	})
	switch {
	case w.failure != "":
	case keep == nil:
		w.saw(rollbackHarmless)
	default:
		w.saw(rollbackHalted)
		w.reformAround(keep)
	}
}

// sameData checks that all running members have the leader's data. It returns why they can't be compared yet, or "".
func (w *World) sameData() string {
	l := w.leader()
	if l == nil {
		return "nobody leads"
	}
	want := &l.machine.(*registers).state
	for _, p := range w.running() {
		if p.node.isWitness() {
			continue
		}
		switch got := &p.machine.(*registers).state; {
		case got.Applied != want.Applied || got.Applied != l.view.Status.Last:
			return fmt.Sprintf("%s has applied %d of %d", p, got.Applied, l.view.Status.Last)
		case !maps.Equal(got.Values, want.Values):
			w.fail("%s and %s have different data at index %d", p, l, got.Applied)
		}
	}
	return ""
}

// reformAround forces a new cluster from the given node's data, as `muster why` advises after the logs have diverged.
// The other nodes rejoin with empty disks.
func (w *World) reformAround(keep *node) {
	w.logf("operator: the cluster is re-formed around %s", keep.host)
	for _, n := range w.nodes {
		n.kill()
	}
	if _, err := recovery.ForceNew(dataDir, recovery.Options{FS: keep.fs, Cluster: clusterName, Outdated: keep.refused}); err != nil {
		w.fail("the advice to keep %s can't be followed: %v", keep.host, err)
		return
	}
	keep.refused = false
	keep.start()
	for _, n := range w.nodes {
		if n != keep && !n.gone {
			n.wipe()
			delete(w.rollbacks.held, n)
			n.mode, n.seeds = formation.JoinOnly, []string{keep.host}
			n.start()
		}
	}
	w.await(settleTime, w.sameData)
}
