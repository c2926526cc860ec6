package replica

import (
	"cmp"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Each election appends an empty entry, so a witness's log can be ahead of a candidate's even if the candidate has
// every write. The witness then sends the missing empty entries with its pre-vote rejection, so that the candidate can
// append them and win. docs/internals/raft-extensions.md explains why this is safe.

// maxOffer is the maximum number of entries that a witness sends to a candidate whose log is behind its own.
const maxOffer = 256

// isBlank reports whether the entry e, which follows prev, is known to change no state. Being empty is not enough,
// because a witness stores entries with their commands removed. An empty entry is certainly a no-op only if it is the
// first of its term.
func isBlank(prev, e *raftpb.Entry) bool {
	if e.GetType() != raftpb.EntryNormal || e.GetIndex() != prev.GetIndex()+1 || e.GetTerm() < prev.GetTerm() {
		return false
	}
	return string(e.GetData()) == wire.HashPoint || len(e.GetData()) == 0 && e.GetTerm() > prev.GetTerm()
}

// blankEnd returns the trailing no-op entries, preceded by a dummy entry with the index and term of their predecessor.
func blankEnd(entries []*raftpb.Entry) []*raftpb.Entry {
	i := len(entries) - 1
	for i > 0 && isBlank(entries[i-1], entries[i]) {
		i--
	}
	return append([]*raftpb.Entry{{Index: entries[i].Index, Term: entries[i].Term}}, entries[i+1:]...)
}

// ownBlankEnd returns up to maxOffer trailing no-op entries of this member's log, in the format of [blankEnd]. It
// returns nil if the log is being written or can't be read.
func (w *workers) ownBlankEnd() []*raftpb.Entry {
	log := w.storage.log
	last := log.LastIndex()
	base := max(log.FirstIndex()-1, last-min(last, maxOffer))
	if base == last || w.appends > 0 || w.installsSnapshot() {
		return nil
	}
	term, termErr := log.Term(base)
	entries, err := log.Entries(base+1, last+1, math.MaxInt32)
	if cmp.Or(termErr, err) != nil {
		return nil
	}
	return blankEnd(append([]*raftpb.Entry{{Index: new(base), Term: new(term)}}, entries...))
}

// mayReplace reports whether the given witness may overwrite this member's possibly committed entries above index. A
// witness that joined with a witness token is untrusted, and may overwrite only entries that change no state.
func (wc *witnessCheck) mayReplace(index uint64, witness cluster.NodeID) bool {
	if m, ok := wc.membership.Member(witness); ok && m.WitnessToken == "" {
		return true
	}
	blank := wc.workers.ownBlankEnd()
	return len(blank) > 0 && blank[0].GetIndex() <= index
}

// takeOffer appends the no-op entries attached to m, a witness's pre-vote rejection, and campaigns again. It does
// nothing if this candidate is missing other entries too.
func (wc *witnessCheck) takeOffer(m *raftpb.Message) {
	offered := decodeOffer(m)
	if offered == nil || !wc.witnesses.has(cluster.NodeID(m.GetFrom())) {
		return
	}
	now, own, offer := wc.raft.BasicStatus(), wc.doubts.ownLog(), blankEnd(offered)
	end := offer[len(offer)-1]
	writing := wc.workers.appends > 0 || wc.workers.installsSnapshot()
	if now.RaftState != raft.StatePreCandidate || writing || end.GetTerm() > m.GetTerm() ||
		cmp.Or(cmp.Compare(end.GetTerm(), own.term), cmp.Compare(end.GetIndex(), own.index)) <= 0 {
		return
	}
	for i, e := range slices.Backward(offer) {
		if term, err := wc.storage.Term(e.GetIndex()); err != nil || term != e.GetTerm() {
			continue
		}
		// The witness's entries may overwrite local ones only if the offer ends in this member's current term or later,
		// because that term's leader could have sent the same append. An older offer could overwrite entries that a
		// newer leader has already counted toward a commit.
		replaces := now.GetTerm() <= end.GetTerm() && wc.mayReplace(e.GetIndex(), cluster.NodeID(m.GetFrom()))
		if e.GetIndex() >= now.GetCommit() && (replaces || e.GetIndex() == own.index) {
			h := header{from: m.GetFrom(), to: m.GetTo(), term: max(now.GetTerm(), m.GetTerm())}
			_ = wc.raft.Step(appendMessage(h, e.GetTerm(), e.GetIndex(), offer[i+1:], 0)) // see stepRaft

			_ = wc.raft.ForgetLeader() // raft takes the sender for the leader; never fails on a follower
			_ = wc.raft.Campaign()     // after an error this member campaigns after the election timeout
		}
		return
	}
}
