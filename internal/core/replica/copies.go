package replica

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// A leader commits a command only when min-copies members with data have stored it. Raft commits no more than the
// members have acknowledged, so the leader passes each acknowledgement to raft only up to the first command that has
// too few copies. To raft, the rest of the acknowledgement is delayed, which is always safe. Members apply only
// committed entries, so the rule also holds on followers and after a restart.
//
// Entries without commands need no copies, but they wait behind a command that does. blocked.go ends that wait.

// copies is what a leader knows about the copies of its entries.
type copies struct {
	stored map[cluster.NodeID]uint64 // highest index that each member has acknowledged in this term
	held   map[cluster.NodeID]uint64 // for a member whose acknowledgement is delayed, the index that raft has got
	limit  uint64                    // raft may commit the entries up to this index; it never falls
}

// countCopy records an acknowledgement of entries, and returns the part of it that raft may get now. It returns other
// messages unchanged.
func (r *Replica) countCopy(m *raftpb.Message) *raftpb.Message {
	if !isAck(m) || r.termStart == 0 || m.GetTerm() != r.basic.GetTerm() {
		return m
	}
	c, from := &r.copies, cluster.NodeID(m.GetFrom())
	c.stored[from] = max(c.stored[from], m.GetIndex())
	if r.raiseLimit(); m.GetIndex() <= c.limit {
		return m
	}
	c.held[from] = c.limit
	return partialAck(m, c.limit)
}

// releaseAcks passes the delayed acknowledgements to raft, as far as the entries have enough copies now.
func (r *Replica) releaseAcks() {
	c := &r.copies
	if len(c.held) == 0 {
		return
	}
	r.raiseLimit()
	for _, id := range slices.Sorted(maps.Keys(c.held)) { // order-free: sorted
		if c.held[id] < c.limit {
			delete(c.held, id)
			r.stepRaft(delayedAck(header{from: uint64(id), to: uint64(r.cfg.Self.ID), term: r.basic.GetTerm()}, c.stored[id]))
		}
	}
}

// raiseLimit advances r.copies.limit to the entry before the first command that has too few copies.
func (r *Replica) raiseLimit() {
	c, o := &r.copies, &r.witnesses.outline
	// An entry that any member knows to be committed had enough copies when it was committed.
	c.limit = max(c.limit, r.terms.own.Commit)
	for _, f := range r.witnesses.feeds { // order-free: a maximum
		c.limit = max(c.limit, min(f.commit, r.last))
	}
	if r.applied < o.after {
		return // an entry that is not in the outline may set min-copies; see outlineUnapplied
	}
	// A command needs the value of min-copies at its place in the log, unless a later entry lowers the value. That
	// entry could never be committed otherwise.
	limit, end, need := r.last, r.last, math.MaxInt
	for _, s := range slices.Backward(r.minCopiesInLog()) {
		need = min(need, s.copies)
		if first := o.firstCommand(max(c.limit, s.index, r.copied(need)), end); first > 0 {
			limit = first - 1
		}
		end = s.index
	}
	c.limit = max(c.limit, limit)
}

// minCopiesAt is the value of min-copies, at least 1, for the entries after an index.
type minCopiesAt struct {
	index  uint64
	copies int
}

// appliedMinCopies returns MinCopies of effectivePolicy. It doesn't merge the whole policy, because it runs for each
// acknowledgement.
func (r *Replica) appliedMinCopies() int {
	return cmp.Or(r.membership.Policy.MinCopies, r.cfg.Policy.MinCopies)
}

// minCopiesInLog returns the value of min-copies at the applied index, followed by the values that later entries set.
func (r *Replica) minCopiesInLog() []minCopiesAt {
	o := &r.witnesses.outline
	values := []minCopiesAt{{r.applied, max(1, r.appliedMinCopies())}}
	for _, e := range o.control[o.count(r.applied):] {
		if d := e.GetData(); e.GetType() == raftpb.EntryNormal && len(d) > 0 && wire.EntryKind(d[0]) == wire.EntryUpdate {
			c, _ := wire.DecodeUpdate(d) // applyEntry reports a corrupt entry
			if n := r.minCopiesOf(c); n > 0 {
				values = append(values, minCopiesAt{e.GetIndex(), n})
			}
		}
	}
	return values
}

// minCopiesOf returns the value that a change gives min-copies, or 0 if it gives none or would not be applied.
func (r *Replica) minCopiesOf(c wire.Change) int {
	_, sets := c.Policy["min-copies"]
	_, repeated := r.membership.Outcome(c.Request)
	p, err := r.membership.Policy.Edited(c.Policy)
	if !sets || repeated || err != nil {
		return 0
	}
	return max(1, p.Or(r.cfg.Policy).MinCopies)
}

// latestMinCopies returns the value of min-copies at the end of the log, at least 1.
func (r *Replica) latestMinCopies() int {
	values := r.minCopiesInLog()
	return values[len(values)-1].copies
}

// neededCopies returns the number of voters with data that must work for this leader to accept writes. An entry that
// raises min-copies counts before it is applied: a new leader may be unable to commit it, because a command follows it.
func (r *Replica) neededCopies() int { return max(r.appliedMinCopies(), r.latestMinCopies()) }

// copied returns the highest index up to which n members with data have stored this leader's log. Only voters
// count, unless writes are refused. Then the members that still work count, including learners.
func (r *Replica) copied(n int) uint64 {
	if n == 1 {
		return r.last // each quorum has a member with data, and a witness gets only what such a member has stored
	}
	stored := make([]uint64, 0, 8)
	for _, members := range [][]cluster.Member{r.membership.Members, r.joiners.early} {
		for _, m := range members {
			counts := r.isVoter(m.ID)
			if r.refusesWrites() {
				counts = m.ID == r.cfg.Self.ID || r.peers.known[m.ID].active(r.tick, r.cfg.ElectionTicks)
			}
			if counts && m.NodeRole.StoresData() {
				stored = append(stored, r.copies.stored[m.ID])
			}
		}
	}
	if n > len(stored) {
		return 0
	}
	slices.Sort(stored)
	return stored[len(stored)-n]
}

// awaitsCopies reports whether this leader must keep new commands out of the log, because it doesn't know yet whether
// they would get enough copies. That is so at the start of its term, and while the voters or the policy change.
func (r *Replica) awaitsCopies() bool {
	n := r.latestMinCopies()
	return n > 1 && (r.copied(n) < r.termStart || r.changes.index > 0 || r.joint())
}
