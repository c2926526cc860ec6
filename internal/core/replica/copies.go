package replica

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
)

// A leader commits a command only after min-copies data members have stored it. To enforce this, it caps each
// acknowledgement just before the first command with too few copies, and passes the capped one to raft. To raft this
// looks like a delayed acknowledgement, which is always safe. Members apply only committed entries, so the rule also
// holds on followers and after a restart.
//
// Entries without commands are exempt, but can get stuck behind a command that lacks copies. See blocked.go for how
// they are unblocked.

// copies keeps a leader from committing a command until as many members have stored it as the setting min-copies
// requires.
type copies struct {
	*shared
	witnesses *witnesses
	terms     *terms
	peers     *peers
	minCopies *minCopies
	degraded  *degraded

	held  map[cluster.NodeID]uint64 // for a member whose acknowledgement is delayed, the index that raft has got
	limit uint64                    // raft may commit the entries up to this index; it never falls
	early []cluster.Member          // joining nodes that get the log before they are members; see Replica.JoinEarly
}

// reset forgets all acknowledgements. It must be called when this member begins or ceases to lead.
func (c *copies) reset() {
	clear(c.peers.stored)
	clear(c.held)
	c.limit = 0
}

// count records the acknowledgement m, and returns the message to pass to raft. It caps the acknowledged index, so that
// raft can't commit a command before enough disks store it. Other message types are returned unchanged.
func (c *copies) count(m *raftpb.Message) *raftpb.Message {
	if !isAck(m) || c.termStart == 0 || m.GetTerm() != c.basic.GetTerm() {
		return m
	}
	from := cluster.NodeID(m.GetFrom())
	c.peers.stored[from] = max(c.peers.stored[from], m.GetIndex())
	if c.raiseLimit(); m.GetIndex() <= c.limit {
		return m
	}
	c.held[from] = c.limit
	return partialAck(m, c.limit)
}

// releaseAcks passes withheld acknowledgements on to raft once enough members have stored the entries.
func (c *copies) releaseAcks() {
	if len(c.held) == 0 {
		return
	}
	c.raiseLimit()
	for _, id := range slices.Sorted(maps.Keys(c.held)) { // order-free: sorted
		if c.held[id] < c.limit {
			delete(c.held, id)
			h := header{from: uint64(id), to: uint64(c.cfg.Self.ID), term: c.basic.GetTerm()}
			_ = c.raft.Step(c.count(delayedAck(h, c.peers.stored[id]))) // see stepRaft
		}
	}
}

// raiseLimit advances the highest index that raft may commit, stopping before the first command with too few copies.
func (c *copies) raiseLimit() {
	o := &c.outline
	// Let raft commit the entries that this member or a witness already knows to be committed. They met the setting
	// min-copies when they were first committed.
	c.limit = max(c.limit, c.terms.own.Commit)
	for _, f := range c.witnesses.feeds { // order-free: a maximum
		// A witness may lie, so trust its commit index only up to the start of this term. This leader already knows
		// about any later commits. Earlier ones can't be verified, but must be accepted because reads may depend on
		// them; see docs/internals/witness.md.
		c.limit = max(c.limit, min(f.commit, c.termStart))
	}
	if c.applied < o.after {
		return // an entry that is not in the outline may set min-copies; see outlineUnapplied
	}
	// A command must be stored on as many members as min-copies required at its index. If a later entry lowers
	// min-copies, the lower value applies; otherwise that entry would be stuck behind the command.
	limit, end, need := c.last, c.last, math.MaxInt
	for _, s := range slices.Backward(c.minCopies.inLog()) {
		need = min(need, s.copies)
		if first := o.firstCommand(max(c.limit, s.index, c.copied(need)), end); first > 0 {
			limit = first - 1
		}
		end = s.index
	}
	c.limit = max(c.limit, limit)
}

// minCopies reads the policy setting min-copies from the membership and from the entries that are not applied yet.
type minCopies struct{ *shared }

// minCopiesAt is the min-copies value that takes effect after a log index: how many members, at least 1, must store
// each command.
type minCopiesAt struct {
	index  uint64
	copies int
}

// current returns the setting min-copies at the applied index. It runs for each acknowledgement, so it avoids the cost
// of effectivePolicy.
func (mc *minCopies) current() int {
	return cmp.Or(mc.membership.Policy.MinCopies, mc.cfg.Policy.MinCopies)
}

// inLog returns the value of min-copies at the applied index, followed by the values that later entries set.
func (mc *minCopies) inLog() []minCopiesAt {
	o := &mc.outline
	values := []minCopiesAt{{mc.applied, max(1, mc.current())}}
	for _, e := range o.control[o.count(mc.applied):] {
		if d := e.GetData(); e.GetType() == raftpb.EntryNormal && len(d) > 0 && wire.EntryKind(d[0]) == wire.EntryUpdate {
			c, _ := wire.DecodeUpdate(d) // applyEntry reports a corrupt entry
			if n := mc.setBy(c); n > 0 {
				values = append(values, minCopiesAt{e.GetIndex(), n})
			}
		}
	}
	return values
}

// setBy returns the value to which c sets min-copies. It returns 0 if c doesn't set it, is invalid or is a duplicate.
func (mc *minCopies) setBy(c wire.Change) int {
	_, sets := c.Policy["min-copies"]
	_, repeated := mc.membership.Outcome(c.Request)
	p, err := mc.membership.Policy.Edited(c.Policy)
	if !sets || repeated || err != nil {
		return 0
	}
	return max(1, p.Or(mc.cfg.Policy).MinCopies)
}

// latest returns the value of min-copies at the end of the log, at least 1.
func (mc *minCopies) latest() int {
	values := mc.inLog()
	return values[len(values)-1].copies
}

// needed returns how many healthy voters with data this leader needs to accept writes. An increase of min-copies takes
// effect as soon as it is in the log, because a new leader may be unable to commit it.
func (mc *minCopies) needed() int { return max(mc.current(), mc.latest()) }

// copied returns the highest index that at least n members with data have stored. Normally only voters count. While
// writes are refused for lack of copies, all responding members with data count, including learners.
func (c *copies) copied(n int) uint64 {
	if n == 1 {
		return c.last // each quorum has a member with data, and a witness gets only what such a member has stored
	}
	stored := make([]uint64, 0, 8)
	for _, members := range [][]cluster.Member{c.membership.Members, c.early} {
		for _, m := range members {
			counts := c.isVoter(m.ID)
			if c.degraded.refusesWrites() {
				counts = m.ID == c.cfg.Self.ID || c.peers.responds(m.ID)
			}
			if counts && m.NodeRole.StoresData() {
				stored = append(stored, c.peers.stored[m.ID])
			}
		}
	}
	if n > len(stored) {
		return 0
	}
	slices.Sort(stored)
	return stored[len(stored)-n]
}

// uncertain reports whether this leader must delay new commands, because it doesn't know yet whether enough members
// would store them. That is the case at the start of its term, while the voters or the policy change, and after a
// restore.
func (c *copies) uncertain(q *changes) bool {
	n, changeInFlight := c.minCopies.latest(), q.index > 0
	if changeInFlight { // a change that was proposed just now is not in the outline yet
		n = max(n, c.minCopies.setBy(q.queue[0].c))
	}
	return n > 1 && (c.copied(n) < c.termStart || changeInFlight || c.joint()) || c.awaitsSecondVoter()
}

// awaitsSecondVoter reports whether this member must not commit commands, because a backup was restored only here, and
// the cluster's other nodes don't vote yet. The original cluster stored each write on more than one disk.
func (s *shared) awaitsSecondVoter() bool {
	return s.cfg.ExpectsOthers && len(s.conf.GetVoters()) == 1 && s.membership.Generation == 0 &&
		membership.LacksSecondVoter(&s.membership, s.policy())
}
