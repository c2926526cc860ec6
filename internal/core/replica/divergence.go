package replica

import (
	"cmp"
	"slices"
	"sort"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Raft assumes that no disk loses what it has synced, so that every leader has all committed entries. A disk that was
// put back to an older state breaks that assumption, and raft doesn't notice: a follower acknowledges an append below
// its commit index without comparing terms, and installs any snapshot above that index. This file checks the
// assumption before raft gets a message, and halts the replica if the assumption is broken.

// terms tracks which term each entry of this member's log has, to detect a leader that has lost committed entries.
type terms struct {
	*shared

	own    wire.LogSummary // as of the last Effects; Commit may be behind raft's
	leader wire.LogSummary // the last summary that a leader has sent

	matched map[cluster.NodeID]bool // leader: the peers that have accepted an append in this term
	acked   ack                     // what the last heartbeat said, if its commit index was ignored; see lacksAcknowledged
	suspect suspicion
	halted  bool
}

// ack says that this member has acknowledged the entries up to index to the leader of term.
type ack struct{ term, index uint64 }

// suspicion measures for how long the leader of a term has seemed to lack committed entries.
type suspicion struct {
	term  uint64
	ticks int    // number of ticks in which a message showed that
	last  uint64 // the latest of these ticks
}

// Diverged says that this member's log contradicts that of a peer. The replica has halted; see
// [Replica.Halt].
type Diverged struct {
	Peer cluster.NodeID
	Log  wire.LogSummary // what is known about the peer's log
}

// SummarizeLog summarizes the terms of a stored log's entries. Members compare summaries to detect diverging logs. The
// earlier summary, which may be zero, is the one saved for committed entries before the restart. It supplies the terms
// of compacted entries, each term's leader, and a commit index.
func SummarizeLog(log Log, earlier wire.LogSummary) wire.LogSummary {
	termOf := func(index uint64) uint64 {
		term, _ := log.Term(index) // the index is in the log
		return term
	}
	base, last := log.FirstIndex()-1, log.LastIndex()
	var stored wire.LogSummary
	for first := max(base, 1); first <= last; {
		term := termOf(first)
		n := uint64(sort.Search(int(last-first+1), func(i int) bool { return termOf(first+uint64(i)) > term }))
		stored.Extend(wire.TermSpan{First: first, Last: first + n - 1, Term: term})
		first += n
	}
	// Truncate the saved term summary where it first disagrees with the stored log. That can happen if the log's last
	// record was dropped as damaged, which brings back any uncommitted entries that it had overwritten.
	if index := earlier.DiffersAt(stored); index > base {
		earlier = earlier.Through(index - 1)
	} else if index > 0 {
		earlier = wire.LogSummary{} // the summary belongs to a log that was replaced
	}
	s := earlier.Through(base)
	for _, x := range stored.Spans {
		x.Leader = earlier.LeaderOf(x.Term)
		s.Extend(x)
	}
	// Three indexes are known to be committed: the last compacted entry, the end of the saved summary, and the commit
	// index in the HardState. Take the highest. The result must never be too high, or a leader that overwrites
	// uncommitted entries would seem to have lost committed ones.
	s.Commit = min(max(base, earlier.Through(last).Last().Last, log.HardState().GetCommit()), last)
	return s
}

// LogSummary returns a summary of the terms in this member's log. Members compare summaries to detect conflicting
// committed entries.
func (r *Replica) LogSummary() wire.LogSummary { return r.terms.own.Through(r.last) }

// AppliedTerm returns the term of the last applied entry, or 0 if it is unknown.
func (r *Replica) AppliedTerm() uint64 {
	for _, x := range slices.Backward(r.terms.own.Spans) {
		if x.First <= r.applied {
			return x.Term
		}
	}
	return 0
}

// record adds the snapshot, the entries and the commit index in rd to the summary of this member's log.
func (t *terms) record(rd raft.Ready) {
	if meta := rd.Snapshot.GetMetadata(); meta.GetIndex() > 0 {
		if t.leader.Commit >= t.own.Commit {
			t.own = t.leader // it describes the entries in the snapshot
		}
		// A snapshot replaces the log, so drop the uncommitted entries from the summary of the log's terms. The
		// snapshot may cover different entries at those indexes, and the old terms would then wrongly count as
		// committed.
		if t.own = t.own.Committed().Through(meta.GetIndex()); t.own.Last().Term > meta.GetTerm() {
			t.own = wire.LogSummary{}
		}
		t.extend(meta.GetIndex(), meta.GetTerm())
	}
	// If the new entries overwrite uncommitted ones, drop the old entries from the summary of the log's terms.
	// Otherwise they would later count as committed, and this member's log would seem to contradict the leader's.
	if len(rd.Entries) > 0 && rd.Entries[0].GetIndex() <= t.own.Last().Last {
		t.own = t.own.Through(rd.Entries[0].GetIndex() - 1)
	}
	for _, e := range rd.Entries {
		t.extend(e.GetIndex(), e.GetTerm())
	}
	t.own.Commit = max(t.own.Commit, t.basic.GetCommit())
}

func (t *terms) extend(index, term uint64) {
	span := wire.TermSpan{First: index, Last: index, Term: term}
	switch {
	case term == t.own.Last().Term:
	case term == t.led:
		// Record which process led this term. After a disk rollback, the same member could win the term again and write
		// different entries at the same indexes. The process ID tells the two logs apart.
		span.Leader = t.cfg.Process
	default:
		span.Leader = t.leader.LeaderOf(term)
	}
	t.own.Extend(span)
}

// attachSummary attaches a summary of the terms in this leader's log to m, so that the follower can check that the
// leader has all committed entries. It does so for every MsgSnap, and for MsgApp until the follower accepts one.
func (t *terms) attachSummary(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgSnap || m.GetType() == raftpb.MsgApp && !t.matched[cluster.NodeID(m.GetTo())] {
		encodeLogSummary(m, t.own)
	}
}

// admit reports whether raft may handle m. It returns false if m shows that the leader lacks
// committed entries, and after [Replica.Halt].
func (t *terms) admit(m *raftpb.Message) bool {
	switch typ := m.GetType(); {
	case t.halted:
		return false
	case m.GetTerm() < t.basic.GetTerm():
		return true // raft ignores the content
	case typ == raftpb.MsgApp, typ == raftpb.MsgSnap, typ == raftpb.MsgReadIndexResp:
		// Before accepting entries, a snapshot or a read index, check that the leader has lost no committed entries. If
		// it has, even its read index is unsafe, because it refers to a log that differs from this member's.
		return t.admitLeader(m)
	case isAck(m) && t.termStart > 0 && m.GetTerm() == t.basic.GetTerm():
		return t.admitAck(m)
	}
	return true
}

// admitLeader checks the leader's message m. It returns false if m shows that the leader lacks committed entries.
func (t *terms) admitLeader(m *raftpb.Message) bool {
	last := t.own.Last()
	switch {
	case hasLogSummary(m):
	case m.GetType() == raftpb.MsgApp && m.GetLogTerm() == last.Term && m.GetIndex() >= max(last.First, t.own.Commit),
		m.GetType() == raftpb.MsgReadIndexResp && m.GetTerm() == last.Term && m.GetIndex() >= last.First:
		return true // the usual case, which needs no allocation
	}
	theirs, complete := leaderLog(m)
	// Drop the message if the leader lacks entries that this member has committed, which Raft assumes to be impossible
	// (Raft thesis, section 3.6). Raft would acknowledge those indexes, and the leader would wrongly conclude that this
	// member stores the leader's own entries there.
	if proven := t.own.Contradicts(theirs); proven || t.own.Committed().DiffersAt(theirs) > 0 {
		t.distrust(m, theirs, proven)
		return false
	}
	// The leader's log has passed the check, so keep the summary of its terms. If the leader sends a snapshot, this
	// member needs that summary to know the terms of the entries that the snapshot covers.
	if complete {
		t.leader = theirs
		for i, x := range t.own.Spans {
			t.own.Spans[i].Leader = cmp.Or(x.Leader, theirs.LeaderOf(x.Term))
		}
	}
	return true
}

// leaderLog returns what m reveals about the terms in the sender's log. If m carries no log summary, complete is false
// and s covers only the entries that m mentions.
func leaderLog(m *raftpb.Message) (s wire.LogSummary, complete bool) {
	if attached, err := decodeLogSummary(m); err == nil {
		return attached, true
	}
	add := func(index, term uint64) {
		if index > s.Last().Last && term >= max(1, s.Last().Term) {
			s.Extend(wire.TermSpan{First: index, Last: index, Term: term})
		}
	}
	switch meta := m.GetSnapshot().GetMetadata(); m.GetType() {
	case raftpb.MsgSnap:
		s.Commit = meta.GetIndex()
		add(meta.GetIndex(), meta.GetTerm())
	case raftpb.MsgReadIndexResp: // a leader responds only after it has committed an entry of its term
		s.Commit = m.GetIndex()
		add(m.GetIndex(), m.GetTerm())
	default:
		s.Commit = m.GetCommit()
		add(m.GetIndex(), m.GetLogTerm())
		for _, e := range m.GetEntries() {
			add(e.GetIndex(), e.GetTerm())
		}
	}
	return s, false
}

// admitAck reports whether the index that a follower acknowledges in m is within this leader's log. A higher index
// means that this leader has lost committed entries. Raft responds to an append below the follower's commit index
// with that index.
func (t *terms) admitAck(m *raftpb.Message) bool {
	index := m.GetIndex()
	// Accept the acknowledgement only if its index is within this leader's log, which never shrinks during a term. Raft
	// would take a higher index as the follower's match index, and would then assume that the follower has stored
	// entries that it has never received.
	if index <= t.last {
		t.matched[cluster.NodeID(m.GetFrom())] = true
		return true
	}
	// The follower has committed an entry beyond this leader's log, so report a conflict. m doesn't give the entry's
	// term. Assume the term before this leader's, so that [wire.LogSummary.Supersedes] treats the follower's log as the
	// original.
	span := wire.TermSpan{First: index, Last: index, Term: m.GetTerm() - 1}
	t.distrust(m, wire.LogSummary{Commit: index, Spans: []wire.TermSpan{span}}, t.leads())
	return false
}

// lacksAcknowledged reports whether m proves that this member has lost acknowledged entries, and if so sets
// Effects.LostEntries. It may also lower a heartbeat's commit index.
//
// A heartbeat's commit index never exceeds what this member acknowledged in that term, so raft accepts it without
// comparing terms, and panics if it is past the end of the log. But damage or a rollback can bring back entries that
// the leader had overwritten. The index is therefore trusted only if the log ends in the leader's term. Otherwise the
// commit index must come from an append, for which raft does compare terms.
func (t *terms) lacksAcknowledged(m *raftpb.Message) bool {
	leader := cluster.NodeID(m.GetFrom())
	heartbeat := m.GetType() == raftpb.MsgHeartbeat && m.GetTerm() >= t.basic.GetTerm()
	switch {
	case heartbeat && m.GetCommit() > t.last:
		// A heartbeat's commit index never exceeds what this member has acknowledged, so this member has lost entries.
		// It must not continue: the leader believes that it has them, and its vote could elect a leader that lacks
		// them.
		t.out.LostEntries = &LostEntries{Leader: leader, Acked: m.GetCommit(), Last: t.last}
		return true
	case heartbeat && m.GetCommit() > t.basic.GetCommit() && m.GetTerm() != t.own.Last().Term:
		// This member's log doesn't end in the leader's term, so it may differ from the leader's log. Ignore the
		// heartbeat's commit index, but let the heartbeat reset the election timer. The next append compares the logs.
		t.acked, m.Commit = ack{m.GetTerm(), m.GetCommit()}, new(t.basic.GetCommit())
	case m.GetType() == raftpb.MsgApp && m.GetTerm() == t.acked.term && m.GetTerm() >= t.basic.GetTerm() && m.GetIndex() <= t.acked.index:
		// This member has acknowledged the leader's entry at this index. Another term there means that the disk has
		// lost that entry.
		if own := t.own.Through(m.GetIndex()).Last(); own.Last == m.GetIndex() && own.Term != m.GetLogTerm() {
			t.out.LostEntries = &LostEntries{Leader: leader, Acked: t.acked.index, Last: m.GetIndex() - 1}
			return true
		}
	}
	return false
}

// suspectTimeouts is the number of election timeouts for which a leader may lack committed entries before the replica
// concludes that the leader has lost them.
const suspectTimeouts = 4

// distrust handles a message from a leader that lacks committed entries. Once it is sure that the entries were lost, it
// sets Effects.Diverged, which halts the replica.
//
// The loss is proven if the leader has committed different entries in their place. Otherwise the sender may just be
// deposed without this member knowing: a follower can store a newer leader's snapshot, and crash before storing that
// leader's term. So distrust waits. A deposed leader steps down within two election timeouts, whereas a current leader
// keeps resending its append. The wait is measured in ticks during which a message arrived, so that neither a burst of
// messages nor a long pause causes a false alarm.
func (t *terms) distrust(m *raftpb.Message, peerLog wire.LogSummary, proven bool) {
	switch s := &t.suspect; {
	case s.term != m.GetTerm():
		*s = suspicion{term: m.GetTerm(), ticks: 1, last: t.tick}
	case s.last != t.tick:
		s.ticks, s.last = s.ticks+1, t.tick
	}
	if proven || t.suspect.ticks > suspectTimeouts*t.cfg.ElectionTicks {
		t.out.Diverged = &Diverged{Peer: cluster.NodeID(m.GetFrom()), Log: peerLog}
	}
}

// Halt makes this member leave Raft for good: it no longer leads, votes or accepts entries, so
// its log stays as it is. Requests fail as they do without a leader.
func (r *Replica) Halt() {
	if r.terms.halted {
		return
	}
	// Set the halted flag. Also cancel an early election and drop a snapshot that waits to be installed, because
	// neither checks that flag. Installing the snapshot would discard this member's log, which may hold the only copy
	// of writes that the leader has lost.
	r.terms.halted, r.failover.attempt, r.heldSnapshot = true, attempt{}, nil
	now := r.raft.BasicStatus()
	if now.RaftState == raft.StateFollower {
		_ = r.raft.ForgetLeader() // never fails on a follower
		return
	}
	_ = r.raft.Step(stepDownMessage(now.ID, now.GetTerm())) // see stepRaft
}
