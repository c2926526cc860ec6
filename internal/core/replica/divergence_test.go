package replica

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// forgetfulLeader returns a cluster in which only the holder has ten committed entries, and
// is cut off from a leader that has lost them.
func forgetfulLeader(t *testing.T) (w *world, leader, behind, holder *node) {
	w = newWorld(t, 1, 3, 3)
	leader, behind, holder = w.elect(1), w.nodes[2], w.nodes[3]
	w.ticks(2)
	behind.crash()
	old := *leader.log
	old.entries = slices.Clone(old.entries)
	proposeMany(w, leader, 10)
	w.isolate(3)
	leader.crash()
	*leader.log = old
	w.truth = newTruth()
	leader.start()
	behind.start()
	return w, w.elect(1), behind, holder
}

func proposeMany(w *world, n *node, count int) {
	for i := range count {
		n.proposeBytes([]byte{byte(i)})
		w.settle()
	}
	w.ticks(1)
}

// withoutSummaries makes leaders behave as those of earlier releases.
func withoutSummaries(_, _ cluster.NodeID, m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgSnap {
		m.Context = nil
	}
	return false
}

func TestFollowerHaltsIfItsLeaderLacksCommittedEntries(t *testing.T) {
	for name, c := range map[string]struct {
		written                          int
		compacted, snapshot, earlyLeader bool
	}{
		"shorter log":                 {},
		"longer log":                  {written: 20},
		"snapshot":                    {written: 20, compacted: true, snapshot: true},
		"earlier release":             {written: 20, earlyLeader: true},
		"earlier release, compacted":  {written: 20, compacted: true, earlyLeader: true},
		"earlier release, a snapshot": {written: 2, snapshot: true, earlyLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			w, leader, _, holder := forgetfulLeader(t)
			proposeMany(w, leader, c.written)
			if c.compacted {
				holder.shoot(true)
			}
			if c.snapshot {
				leader.shoot(true)
			}
			last := holder.rep.LogSummary().Last()
			if w.heal(); c.earlyLeader {
				w.lose = withoutSummaries
			}
			w.ticks(3)
			if !holder.rep.terms.halted || holder.rep.LogSummary().Last() != last {
				t.Fatalf("the holder has not halted with its log:\n%s", w)
			}
			if match := leader.rep.peers.progress()[holder.self.ID].Match; match != 0 {
				t.Errorf("the leader counts the holder at index %d", match)
			}
		})
	}
}

func TestReadIndexOfAForgetfulLeaderIsRefused(t *testing.T) {
	w, _, _, holder := forgetfulLeader(t)
	w.heal()
	w.lose = func(_, _ cluster.NodeID, m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp }
	token := holder.read()
	w.ticks(5)
	if _, done := holder.seen.reads[token]; done || !holder.rep.terms.halted {
		t.Fatalf("the read is done: %v\n%s", done, w)
	}
}

// A follower of an earlier release acknowledges its commit index.
func TestLeaderHaltsAtAnAcknowledgementBeyondItsLog(t *testing.T) {
	_, leader, _, holder := forgetfulLeader(t)
	r := leader.rep
	r.Step(&raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: new(uint64(holder.self.ID)), To: new(uint64(leader.self.ID)),
		Term: new(r.basic.GetTerm()), Index: new(holder.rep.basic.GetCommit()),
	})
	d := r.Effects().Diverged
	if lead, _ := r.Leader(); d == nil || lead != 0 || !d.Log.Supersedes(r.LogSummary()) {
		t.Fatalf("the leader is %s, and the evidence is %+v", lead, d)
	}
}

// A leader that has committed nothing may only be deposed. Neither a burst of its messages nor a long
// pause between two of them is a proof.
func TestLeaderWithoutACommitIsDistrustedAfterAWhile(t *testing.T) {
	_, leader, _, holder := forgetfulLeader(t)
	r, log := holder.rep, leader.rep.LogSummary()
	log.Commit = leader.rep.termStart - 1
	limit := suspectTimeouts * r.cfg.ElectionTicks
	for i := 0; !r.terms.halted; i++ {
		r.tick += uint64(limit)
		for range 2 * limit {
			r.Step(&raftpb.Message{
				Type: raftpb.MsgApp.Enum(), From: new(uint64(leader.self.ID)), To: new(uint64(holder.self.ID)),
				Term: new(log.Last().Term), Index: new(log.Commit), LogTerm: new(log.Committed().Last().Term), Context: log.Encode(),
			})
		}
		if want := i >= limit; r.terms.halted != want || r.raft.HasReady() && !want {
			t.Fatalf("after %d bursts: halted %v, raft has work: %v", i+1, r.terms.halted, r.raft.HasReady())
		}
	}
}

// A summary that called the wrong entries committed would halt a healthy cluster.
func TestEarlierSummaryCountsOnlyWhereTheLogAgrees(t *testing.T) {
	type spans = []wire.TermSpan
	first, second := wire.TermSpan{First: 1, Last: 2, Term: 1}, wire.TermSpan{First: 3, Last: 6, Term: 2}
	for name, c := range map[string]struct {
		earlier spans
		commit  uint64
	}{
		"the same entries":       {spans{first, {First: 3, Last: 5, Term: 2}}, 5},
		"more entries":           {spans{first, {First: 3, Last: 9, Term: 2}}, 6},
		"overwritten entries":    {spans{first, {First: 3, Last: 4, Term: 2}, {First: 5, Last: 9, Term: 3}}, 4},
		"a later snapshot":       {spans{first, {First: 9, Last: 9, Term: 3}}, 3},
		"a log of a later term":  {spans{{First: 1, Last: 9, Term: 3}}, 3},
		"a log of a former term": {spans{{First: 1, Last: 9, Term: 1}}, 3},
	} {
		log := &memLog{hs: hardState(3, 0, 3)}
		log.reset(3, second.Term)
		for index := second.First + 1; index <= second.Last; index++ {
			log.entries = append(log.entries, &raftpb.Entry{Index: new(index), Term: new(second.Term)})
		}
		s := SummarizeLog(log, wire.LogSummary{Commit: c.earlier[len(c.earlier)-1].Last, Spans: c.earlier})
		if _, err := wire.DecodeLogSummary(s.Encode()); err != nil || s.Commit != c.commit || s.Last() != second {
			t.Errorf("%s: got %+v, %v; want the commit index %d", name, s, err, c.commit)
		}
	}
}

func TestRejectedCommandIsForwardedAgainAfterAPause(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader, follower := w.elect(1), w.nodes[2]
	leader.rep.Halt() // it steps down, and the follower doesn't know
	leader.drain()
	forwards := 0
	w.onSend = func(_ cluster.NodeID, b *wire.Batch) { forwards += len(b.Forwards) }
	for range 5 { // as a caller does after each rejection
		follower.proposeBytes([]byte("x"))
		w.settle()
	}
	if forwards != 1 {
		t.Fatalf("%d forwards without a pause", forwards)
	}
	if w.ticks(1); forwards != 2 {
		t.Fatalf("%d forwards after a tick, want 2", forwards)
	}
}

// After damage or a rollback, a log may again have entries that the leader has overwritten. The leader still
// counts the member's acknowledgement, so its heartbeats say that these indexes are committed.
func TestHeartbeatCommitsNoOverwrittenEntries(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	follower := w.elect(1)
	w.ticks(2)
	w.isolate(1)
	proposeMany(w, follower, 5)
	old, commit := *follower.log, follower.rep.basic.GetCommit()
	old.entries = slices.Clone(old.entries)
	leader := w.elect(2)
	w.heal()
	w.ticks(3)
	follower.crash()
	*follower.log = old
	w.truth = newTruth()
	follower.start()
	if w.ticks(3); follower.up() && follower.rep.basic.GetCommit() > commit {
		t.Fatalf("the member has committed overwritten entries:\n%s", w)
	}
	if proposeMany(w, leader, 1); follower.seen.forgot == nil || leader.rep.terms.halted {
		t.Fatalf("the member must stop alone:\n%s", w)
	}
}

// World.settle fails if the two exchange messages for ever.
func TestFollowerThatLostEntriesIsProbedWithPauses(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader, follower := w.elect(1), w.nodes[2]
	old := *follower.log
	proposeMany(w, leader, 3)
	follower.crash()
	*follower.log = old
	w.truth = newTruth()
	follower.start()
	leader.rep.Unreachable(follower.self.ID)
	leader.proposeBytes([]byte("x"))
	w.settle()
}
