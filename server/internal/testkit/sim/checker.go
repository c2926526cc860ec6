package sim

import (
	"encoding/json"
	"fmt"
	"hash/fnv"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
)

// checker observes all members and checks invariants that no single member can
// check.
type checker struct {
	leaders        map[uint64]cluster.NodeID // leader by term, as any member has seen it
	entries        map[entryID]uint64        // hash of each entry that any member has appended
	log            []entrySum                // committed entries, starting at index first
	first          uint64                    // index of log[0]
	model          state                     // state of the registers after the committed entries
	keys           keyChecker                // reference model of the etcd-compatible store
	copies         map[entryID]copies
	minCopies      minCopies
	witnesses      map[cluster.NodeID]bool
	lastConfChange uint64          // index of the last committed change of raft's configuration
	applied        map[int]outcome // result by the number of the operation

	members        map[uint64]uint64                         // hash of the membership, by the index at which it was applied
	ever           map[cluster.NodeID]cluster.Incarnation    // all nodes that have ever been members
	removed        map[cluster.NodeID]uint64                 // index of the removal
	added          map[cluster.NodeID]uint64                 // index at which the node was first seen as a member
	changes        map[uint64]wire.Change                    // committed changes by index, until the resulting membership was seen
	owners         map[cluster.Incarnation]*node             // the node that has the disk
	clusterOf      map[cluster.Incarnation]cluster.ClusterID // the cluster that the disk belongs to
	real           cluster.ClusterID                         // the cluster that has had a leader
	latest         replicated.Membership                     // membership at the highest applied index
	latestAt       uint64                                    // log index of the latest membership
	term           uint64                                    // highest term that has had a leader
	hadSingleVoter bool                                      // the cluster once had a single voter
	lost           map[int]bool                              // operations that were lost when the cluster was re-formed
}

type entryID struct{ index, term uint64 }

// entrySum describes a committed entry.
type entrySum struct {
	term, sum uint64
	by        uint64 // the entry was committed in this term or before (Leader Completeness, Raft thesis §3.6.3)
	entry     *raftpb.Entry
	appliedAt instant // when the first member applied the entry
}

// outcome is the result of a command.
type outcome struct {
	index  uint64
	won    bool
	answer string // response, of an etcd-compatible store
	at     int64  // when it was committed, comparable to the calls and returns of clients
}

func newChecker() checker {
	return checker{
		leaders: map[uint64]cluster.NodeID{}, entries: map[entryID]uint64{},
		copies: map[entryID]copies{}, witnesses: map[cluster.NodeID]bool{},
		minCopies: minCopies{requests: map[string]bool{}, appended: map[entryID]int{}},
		first:     2, model: state{Values: map[string]string{}}, applied: map[int]outcome{},
		members: map[uint64]uint64{}, ever: map[cluster.NodeID]cluster.Incarnation{}, removed: map[cluster.NodeID]uint64{},
		added: map[cluster.NodeID]uint64{}, changes: map[uint64]wire.Change{},
		owners: map[cluster.Incarnation]*node{}, clusterOf: map[cluster.Incarnation]cluster.ClusterID{},
	}
}

// deposed reports whether there has been a leader in a later term.
func (t *checker) deposed(term uint64) bool { return term < t.term }

// committed returns the highest index that is known to be committed.
func (t *checker) committed() uint64 { return t.first + uint64(len(t.log)) - 1 }

func sumOf(e *raftpb.Entry) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, e.GetType())
	h.Write(e.GetData())
	return h.Sum64()
}

// appending checks the entries that p is about to append: they must satisfy Raft's Log
// Matching property, and must not overwrite an entry committed in an earlier term.
func (t *checker) appending(p *process, j member.AppendJob) {
	w := p.node.w
	if w.rollbacks != nil {
		w.rollbacks.appending(p, j.Append.Entries)
		return
	}
	if p.node.givenUp {
		return
	}
	for _, e := range j.Append.Entries {
		id := entryID{e.GetIndex(), e.GetTerm()}
		sum := sumOf(t.withCommands(p, e))
		if have, ok := t.entries[id]; ok && have != sum {
			w.fail("%s appends another entry %d of term %d than was appended elsewhere", p, id.index, id.term)
		}
		t.entries[id] = sum
		t.minCopies.appending(e)
		p.checkAdmission(e)
		if c, ok := t.at(id.index); ok && id.term > c.by {
			w.fail("%s appends entry %d of term %d, but one of term %d was committed there by term %d: a committed entry is lost", p, id.index, id.term, c.term, c.by)
		}
	}
}

func (t *checker) at(index uint64) (entrySum, bool) {
	if i := index - t.first; index >= t.first && i < uint64(len(t.log)) {
		return t.log[i], true
	}
	return entrySum{}, false
}

// applying checks that members apply the same committed entries without gaps, and
// each command once.
func (t *checker) applying(p *process, j member.ApplyJob) {
	if j.Apply == nil || p.node.givenUp {
		return
	}
	w := p.node.w
	if w.rollbacks != nil {
		w.rollbacks.applying(p, j.Apply.Entries)
		return
	}
	for _, e := range j.Apply.Entries {
		index := e.GetIndex()
		if p.applied > 0 && index != p.applied+1 {
			w.fail("%s is to apply entry %d after %d", p, index, p.applied)
		}
		p.applied, e = index, t.withCommands(p, e)
		s := entrySum{term: e.GetTerm(), sum: sumOf(e), by: max(t.term, e.GetTerm()), entry: e, appliedAt: w.now}
		switch have, ok := t.at(index); {
		case ok && (have.term != s.term || have.sum != s.sum):
			w.fail("%s applies another entry %d than was applied elsewhere", p, index)
		case ok:
		case index != t.committed()+1:
			w.fail("%s applies entry %d, but nobody applied %d", p, index, t.committed()+1)
		default:
			t.checkCopies(p, e)
			t.checkMinCopies(p, e)
			t.commit(w, e, s)
		}
	}
}

// commit records the next committed entry, and applies it to the checker's reference state machine.
func (t *checker) commit(w *World, e *raftpb.Entry, s entrySum) {
	t.log = append(t.log, s)
	index := e.GetIndex()
	if c, ok := changeIn(e); ok {
		t.changes[index] = c
	}
	if e.GetType() != raftpb.EntryNormal {
		t.lastConfChange = index
	}
	if !hasCommands(e) {
		return
	}
	err := wire.ReadCommands(e.GetData(), func(_ wire.RequestID, cmd []byte) {
		if w.plan.keyspace {
			t.commitKeys(w, index, cmd)
			return
		}
		var c command
		if err := json.Unmarshal(cmd, &c); err != nil {
			w.fail("entry %d: %v", index, err)
			return
		}
		t.once(w, c.Op, index)
		t.inOrder(w, c, index)
		r := registers{state: t.model}
		t.applied[c.Op] = outcome{index: index, won: r.carryOut(c)}
	})
	if err != nil {
		w.fail("entry %d: %v", index, err)
	}
}

// commitKeys applies a command to the model of the etcd-compatible store.
func (t *checker) commitKeys(w *World, index uint64, cmd []byte) {
	op, answer := t.keys.commit(index, cmd)
	if op != 0 {
		t.once(w, op, index)
		t.applied[op] = outcome{index: index, answer: answer, at: w.stamp()}
	}
}

// once checks that no operation is in the log twice.
func (t *checker) once(w *World, op int, index uint64) {
	if old, twice := t.applied[op]; twice {
		w.fail("operation %d is in the log twice, at %d and at %d", op, old.index, index)
	}
}

// progress checks that a member applies only what is committed.
func (t *checker) progress(p *process, applied, committed uint64) {
	if applied > committed {
		p.node.w.fail("%s has applied %d, but knows only %d to be committed", p, applied, committed)
	}
}

// changed checks the invariants that depend on a member's published status, such as that each term has one leader.
func (t *checker) changed(p *process, v *member.View) {
	w, s := p.node.w, &v.Status
	if p.node.isWitness() && (s.State == "leader" || s.State == "candidate") {
		w.fail("the witness %s is a %s", p, s.State)
	}
	if s.Generation > 0 && w.plan.hasRegions() {
		p.node.givenUp = false // it follows the promoted region
	}
	if p.node.givenUp || w.rollbacks != nil {
		return
	}
	if p.keeps() != nil {
		w.fail("%s halts, though no committed entry was lost: %s", p, v.Why[0].Text)
	}
	if s.Leader != 0 {
		if have, ok := t.leaders[s.Term]; ok && have != s.Leader {
			w.fail("%s believes that %s leads in term %d, but it is %s", p, s.Leader, s.Term, have)
		}
		t.leaders[s.Term] = s.Leader
		t.term = max(t.term, s.Term)
	}
	switch {
	case s.Joint && s.State == "leader":
		w.reached(onJoint, p)
	case v.Stage == wire.Promised || v.Stage == wire.Accepted:
		w.reached(onPromise, p)
	}
	if v.InCluster() && !s.ClusterID.IsZero() {
		t.oneCluster(p, s)
	}
	if s.Applied > p.shown && len(v.Membership.Members) > 0 && !v.Unlisted && p.m != nil {
		p.shown = s.Applied
		t.membership(p, s.Applied, v.Membership)
	}
}

// oneCluster checks that all members report the same cluster ID. There is one exception: if
// a node founds a cluster and loses its disk before telling any peer, that cluster never
// had a quorum, and a second cluster may be founded.
func (t *checker) oneCluster(p *process, s *cluster.Status) {
	w, id := p.node.w, s.ClusterID
	if s.Leader != 0 {
		if !t.real.IsZero() && t.real != id {
			w.fail("%s has a leader in a second cluster, %s beside %s", p, id, t.real)
		}
		t.real = id
	}
	inc := p.self.Incarnation
	if have, ok := t.clusterOf[inc]; ok && have == id {
		return
	} else if ok {
		w.fail("%s was in cluster %s, and is in %s", p, have, id)
	}
	t.clusterOf[inc] = id
	for _, n := range w.nodes {
		if other, ok := t.clusterOf[n.inc]; ok && other != id && !n.gone {
			w.fail("%s is in cluster %s, and %s in %s", p, id, n.host, other)
		}
	}
}

// membership checks that all members have the same membership at the same log index, and that a removed member never
// reappears in it.
func (t *checker) membership(p *process, at uint64, m replicated.Membership) {
	w := p.node.w
	b, err := json.Marshal(m)
	if err != nil {
		panic(err) // plain data can always be encoded
	}
	h := fnv.New64a()
	h.Write(b)
	if have, ok := t.members[at]; ok && have != h.Sum64() {
		w.fail("%s has another membership at index %d than others had: %s", p, at, b)
	}
	t.members[at] = h.Sum64()
	if at <= t.latestAt || m.Generation < t.latest.Generation {
		return
	}
	if c, ok := t.between(at); ok && t.latestAt > 0 {
		t.checkChange(p, c, at, &t.latest, &m)
	}
	t.checkNames(w, at, &m)
	t.latest, t.latestAt = m, at
	t.hadSingleVoter = t.hadSingleVoter || len(m.Voters()) < 2
	for _, mem := range m.Members {
		if inc, ok := t.ever[mem.ID]; ok && inc != mem.Incarnation {
			w.fail("the ID %s belongs to two disks", mem.ID)
		}
		if _, ok := t.ever[mem.ID]; !ok {
			if t.added[mem.ID] = at; mem.IsWitness() && len(t.ever) >= w.plan.founders {
				w.saw(witnessJoined)
			}
		}
		t.ever[mem.ID] = mem.Incarnation
		if index, ok := t.removed[mem.ID]; ok {
			w.fail("%s was removed at index %d, and is a member again at %d", mem.ID, index, at)
		}
	}
	for _, x := range m.Removed {
		t.removed[x.ID] = x.Index
	}
}

// identity checks that no two nodes have the same incarnation (the random ID of a data
// directory), unless the simulation copied the disk.
func (t *checker) identity(w *World, n *node, id wire.Identity) {
	if n.twin != nil {
		return // a copied disk has two nodes
	}
	if have := t.owners[id.Incarnation]; have != nil && have != n {
		w.fail("%s and %s have the same incarnation", have.host, n.host)
	}
	t.owners[id.Incarnation], t.witnesses[id.NodeID] = n, id.NodeRole == cluster.Witness
}

// arrived checks that a Raft message was delivered to the right process. Its destination, cluster ID and generation
// (the number of quorum recoveries) must all match the receiver's.
func (t *checker) arrived(far *process, from wire.Identity, to cluster.NodeID, id cluster.ClusterID, generation uint64) {
	w := far.node.w
	switch mine := far.view.Status.ClusterID; {
	case far.view.Status.Generation != generation:
		w.fail("%s of generation %d gets a message from %s of generation %d", far, far.view.Status.Generation, from.Name, generation)
	case to != far.self.NodeID:
		w.fail("%s gets a message for %s", far, to)
	case !mine.IsZero() && id != mine:
		w.fail("%s of cluster %s gets a message from %s of cluster %s", far, mine, from.Name, id)
	case mine.IsZero():
		w.fail("%s, in no cluster, gets a message from %s", far, from.Name)
	}
}
