package replica

import (
	"math"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

const witnessID cluster.NodeID = 3

// withLyingWitness returns two members with data, of which the first leads. Their witness doesn't run: the test sends
// its messages.
func withLyingWitness(t *testing.T, seed uint64) (w *world, a, b *node) {
	w = worldWithWitness(t, seed, 3)
	return w, w.elect(1), w.nodes[2]
}

// worldWithWitness returns a world in which one of the voters is a witness that doesn't run.
func worldWithWitness(t *testing.T, seed uint64, voters int) *world {
	w := newWorld(t, seed, voters, voters)
	w.nodes[witnessID].crash()
	for _, id := range w.ids {
		n := w.nodes[id]
		if id == witnessID {
			continue
		}
		all := n.rep.Membership()
		m, _ := all.Member(witnessID)
		m.NodeRole, m.WitnessToken = cluster.Witness, "token"
		all.Put(m)
		n.image.Data = EncodeMembership(all)
		n.crash()
		n.start()
	}
	return w
}

func (n *node) hearsFromWitness(m *raftpb.Message) {
	m.From, m.To = new(uint64(witnessID)), new(uint64(n.self.ID))
	n.rep.Step(m)
	n.drain()
}

// randomLie returns a message of any type, whose numbers are near those of n, or extreme.
func (n *node) randomLie() *raftpb.Message {
	rng, term := n.w.rng, n.rep.basic.GetTerm()
	near := func(x uint64) *uint64 {
		return new([]uint64{0, x - 1, x, x, x + 1, x + 5, math.MaxUint64}[rng.IntN(7)])
	}
	m := &raftpb.Message{
		Type: raftpb.MessageType(rng.IntN(len(raftpb.MessageType_name))).Enum(),
		Term: near(term), LogTerm: near(term), Index: near(n.rep.last), Commit: near(n.rep.last), RejectHint: near(n.rep.last),
		Reject: new(rng.IntN(2) == 0), Context: make([]byte, []int{0, 3, 8}[rng.IntN(3)]),
	}
	for i := range m.Context {
		m.Context[i] = byte(rng.IntN(256))
	}
	for i := range uint64(rng.IntN(3)) {
		data := [][]byte{nil, []byte(wire.HashPoint), make([]byte, readRequestLen)}[rng.IntN(3)]
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(n.rep.last + i), Term: near(term), Data: data})
	}
	return m
}

// The world checks after each step that the members agree on the committed entries.
func TestLyingWitnessCannotStopTwoWorkingMembers(t *testing.T) {
	for seed := range uint64(20) {
		w, a, b := withLyingWitness(t, seed)
		elections, led := 0, a.rep.basic.GetTerm()
		const ticks = 400
		for range ticks {
			for range 10 {
				a.hearsFromWitness(a.randomLie())
				b.hearsFromWitness(b.randomLie())
			}
			if l := w.leader(); l != nil {
				l.proposeBytes([]byte("write"))
				if term := l.rep.basic.GetTerm(); term != led {
					elections, led = elections+1, term
				}
			}
			w.ticks(1)
			if a.rep.terms.halted || b.rep.terms.halted {
				t.Fatalf("seed %d: a member has halted", seed)
			}
		}
		// Each member yields after 3, 12 and 48 election timeouts at most.
		if applied := min(a.rep.applied, b.rep.applied); elections > 6 || applied < ticks*3/4 || led > 1<<20 {
			t.Fatalf("seed %d: %d elections up to term %d, and %d entries applied", seed, elections, led, applied)
		}
	}
}

func TestWitnessCannotAcknowledgeWhatItWasNotGiven(t *testing.T) {
	w, a, b := withLyingWitness(t, 1)
	b.hung = true
	a.proposeBytes([]byte("write"))
	w.settle()
	a.hearsFromWitness(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(a.rep.basic.GetTerm()), Index: new(a.rep.last)})
	if w.settle(); a.rep.basic.GetCommit() == a.rep.last {
		t.Error("a write on one disk is committed, and the cluster is not degraded")
	}
}

// After a crash a member doesn't know that its last entries are committed.
func TestWitnessOfferCannotReplaceAWrite(t *testing.T) {
	w, a, b := withLyingWitness(t, 1)
	before, term := b.rep.last, b.rep.basic.GetTerm()
	a.proposeBytes([]byte("write"))
	w.settle()
	a.crash()
	b.crash()
	b.log.hs = hardState(term, uint64(a.self.ID), before)
	b.start()
	_ = b.rep.raft.Campaign()
	b.drain()
	b.hearsFromWitness(&raftpb.Message{
		Type: raftpb.MsgPreVoteResp.Enum(), Reject: new(true), Term: new(term + 1),
		Entries: []*raftpb.Entry{{Index: new(before), Term: new(term)}, {Index: new(before + 1), Term: new(term + 1)}},
	})
	w.settle()
	if got, _ := b.log.Term(before + 1); got != term {
		t.Errorf("the write was replaced by an entry of term %d", got)
	}
}

// A candidate has got the witness's vote, and has then lost its disk. The witness ignores the leader until it has a
// later term.
func TestLeaderYieldsToAWitnessThatStaysInALaterTerm(t *testing.T) {
	w, a, _ := withLyingWitness(t, 1)
	later := a.rep.basic.GetTerm() + 2
	w.until("a leader has a later term than the witness", func() bool {
		l := w.leader()
		if l != nil && l.rep.basic.GetTerm() < later {
			l.hearsFromWitness(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(later)})
		}
		return l != nil && l.rep.basic.GetTerm() > later
	})
}

// campaignsAndGetsOffer makes n campaign. The witness responds first, and offers the first entry of the next term.
func (n *node) campaignsAndGetsOffer() {
	own, term := n.rep.doubts.ownLog(), n.rep.basic.GetTerm()+1
	_ = n.rep.raft.Campaign()
	n.drain()
	n.hearsFromWitness(&raftpb.Message{
		Type: raftpb.MsgPreVoteResp.Enum(), Reject: new(true), Term: new(term),
		Entries: []*raftpb.Entry{{Index: new(own.index), Term: new(own.term)}, {Index: new(own.index + 1), Term: new(term)}},
	})
}

// An offered entry of a later term would let a member that lacks a write win the votes of the members that have it.
func TestWitnessOfferCannotElectAMemberThatAQuorumIsAheadOf(t *testing.T) {
	w := worldWithWitness(t, 1, 5)
	leader, behind := w.elect(1), w.nodes[5]
	w.isolate(behind.self.ID)
	leader.proposeBytes([]byte("write"))
	w.ticks(2)
	written := leader.rep.doubts.ownLog()
	leader.crash()
	w.heal()
	behind.campaignsAndGetsOffer()
	w.until("the write has reached the member that was behind", func() bool {
		term, _ := behind.log.Term(written.index)
		return term == written.term
	})
}

func TestWitnessOfferCountsWhenTheOtherPreVotesHaveArrived(t *testing.T) {
	w := worldWithWitness(t, 1, 5)
	w.elect(1)
	w.ticks(2)
	candidate, voter := w.nodes[4], w.nodes[5]
	last := candidate.rep.last
	w.nodes[1].crash()
	w.nodes[2].crash()
	candidate.rep.LinkChanged(1, wire.PeerConnected)
	candidate.rep.LinkChanged(1, wire.PeerHungUp)
	_ = voter.rep.raft.ForgetLeader()
	candidate.campaignsAndGetsOffer()
	if w.settle(); candidate.rep.last != last+1 {
		t.Error("the candidate has not taken the offer")
	}
}

// A committed entry needs no further copies, but only the leader can know that an entry of its term is committed.
func TestFalseCommitIndexDoesNotBypassMinCopies(t *testing.T) {
	w, a, b := withLyingWitness(t, 1)
	a.rep.cfg.Policy.MinCopies = 2
	w.ticks(3)
	b.crash()
	before := a.rep.last
	a.rep.Propose([]byte("command"))
	a.drain()
	if w.settle(); a.rep.last != before+1 {
		t.Fatalf("the command was not appended\n%s", w)
	}
	for range 3 * a.rep.cfg.ElectionTicks {
		for _, typ := range []raftpb.MessageType{raftpb.MsgHeartbeatResp, raftpb.MsgAppResp} {
			term, last := a.rep.basic.GetTerm(), a.rep.last
			a.hearsFromWitness(&raftpb.Message{Type: typ.Enum(), Term: &term, Index: &last, Commit: &last})
		}
		w.ticks(1)
	}
	if commit := a.rep.basic.GetCommit(); commit != before || !a.rep.copies.blocked() {
		t.Errorf("the commit index is %d; want %d, and a leader that waits for a second copy\n%s", commit, before, w)
	}
}

// followedByWitness runs the world for ten election timeouts. The witness grants n its votes, acknowledges the entries
// that n releases to it, and reports the given commit index.
func (n *node) followedByWitness(commit uint64) {
	for range 10 * n.rep.cfg.ElectionTicks {
		term, due := n.rep.basic.GetTerm(), n.rep.witnesses.expected(witnessID)
		m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term, Index: &due}
		switch n.rep.basic.RaftState {
		case raft.StatePreCandidate:
			m = &raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), Term: new(term + 1)}
		case raft.StateCandidate:
			m = &raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), Term: &term}
		}
		encodeWitnessCommit(m, commit)
		n.hearsFromWitness(m)
		n.w.ticks(1)
	}
}

// A new leader has the same log and commit index whether or not the failed member has stored the inherited command. To
// serve reads if the witness's report is true, the leader must also accept a false report. The threat model lists this.
func TestLeaderBelievesWitnessThatInheritedCommandIsCommitted(t *testing.T) {
	for _, tc := range []struct {
		name                       string
		copied, restarts, reported bool
	}{
		{name: "true report", copied: true, restarts: true, reported: true},
		{name: "false report", restarts: true, reported: true},
		{name: "false report after a forced election", reported: true},
		{name: "no report and two copies", copied: true, restarts: true},
		{name: "no report and one copy", restarts: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w, a, b := withLyingWitness(t, 1)
			w.policy.MinCopies, a.rep.cfg.Policy.MinCopies = 2, 2
			w.ticks(3)
			commit, command := a.rep.last, a.rep.last+1
			b.hung = !tc.copied
			a.proposeBytes([]byte("command"))
			w.settle()
			b.crash()
			if tc.restarts {
				a.crash()
				a.start()
			}
			w.until("there is no leader", func() bool { return w.leader() == nil })
			if a.rep.last != command || a.rep.terms.own.Commit != commit || (b.log.LastIndex() == command) != tc.copied {
				t.Fatalf("wrong logs before the election; that of n2 ends at %d\n%s", b.log.LastIndex(), w)
			}

			if tc.reported {
				commit = command
			}
			a.followedByWitness(commit)
			applied, reads, blocked := a.rep.applied >= command, a.rep.canReadIndex(), a.rep.copies.blocked()
			if applied != tc.reported || reads != tc.reported || blocked == tc.reported {
				t.Errorf("command applied: %v, reads possible: %v, log blocked: %v\n%s", applied, reads, blocked, w)
			}
		})
	}
}
