package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// Raft trusts every message, but witnesses are untrusted. This file filters their messages so that raft sees only
// plausible votes and acknowledgements. Dropping a message is always safe in Raft, and so is a rejection with a lower
// term.

const (
	// maxTermStep limits how far one message of a witness raises the term, so that the term can't overflow.
	maxTermStep = 1 << 10
	// hearTimeouts is how long a data member counts as running after its last message, in election timeouts. It exceeds
	// the two timeouts within which a leaderless voter sends a vote request.
	hearTimeouts = 3
)

// witnessCheck validates the messages of witnesses, which vote but are not trusted with the data.
type witnessCheck struct {
	*shared
	links     links
	workers   *workers
	witnesses *witnesses
	doubts    *doubts

	later         laterTerm
	heldRejection *raftpb.Message // on a candidate; see holdRejection
}

// laterTerm tracks a witness that reports a later term than that of this leader.
type laterTerm struct {
	own, since uint64 // this leader's term, and the tick of the first report in it
	accepted   int    // how often such a report has ended a term
}

// filter sanitizes a witness's message before raft sees it, and returns nil to drop it. It may modify m.
func (wc *witnessCheck) filter(m *raftpb.Message, f *feed) *raftpb.Message {
	now := wc.raft.BasicStatus()
	term := now.GetTerm()
	switch m.GetType() {
	case raftpb.MsgReadIndex:
		if _, _, ok := decodeReadRequest(readContext(m)); !ok {
			return nil
		}
		m.Term = nil
		return m
	case raftpb.MsgPreVoteResp:
		// A witness's response may carry a higher term, or entries for the candidate to append. Either would abort the
		// election in progress, so remove both unless the witness's vote is the only one missing.
		if now.RaftState != raft.StatePreCandidate || wc.hearsDataQuorum() || wc.holdRejection(m, term) {
			encodeOffer(m, nil)
			if m.GetReject() {
				m.Term = new(min(m.GetTerm(), term))
			}
		}
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp:
		if m.GetTerm() > term && (now.RaftState != raft.StateLeader || !wc.laterTermHasLasted(term)) {
			return nil
		}
	default:
		return nil
	}
	switch typ := m.GetType(); {
	case m.GetTerm() == 0 && typ != raftpb.MsgPreVoteResp: // raft would take it for a message of the current term
		return nil
	case typ == raftpb.MsgHeartbeatResp && !validHeartbeatContext(m):
		return nil
	case isAck(m) && m.GetIndex() > min(wc.last, max(f.due, now.GetCommit())):
		// The witness acknowledged an entry that it was never sent. Drop the message, or the entry could be committed
		// with only one copy on disk.
		return nil
	}
	m.Term = new(min(m.GetTerm(), term+maxTermStep))
	return m
}

// holdRejection reports whether a witness's pre-vote response must be withheld from raft, because its vote would not
// yet complete a quorum. If m is a rejection, it is saved for [witnessCheck.releaseRejection].
//
// A rejection may carry entries for the candidate to append. Forged entries could make the candidate's log look newer
// than it is, and win votes from members that have more writes. So the candidate must win the other votes first.
func (wc *witnessCheck) holdRejection(m *raftpb.Message, term uint64) bool {
	witness, candidate := cluster.NodeID(m.GetFrom()), cluster.NodeID(m.GetTo())
	if wc.isQuorum(func(id cluster.NodeID) bool {
		g := wc.doubts.grants[uint64(id)]
		return id == witness || id == candidate || g != nil && g.GetType() == raftpb.MsgPreVoteResp && g.GetTerm() == term+1
	}) {
		return false
	}
	if m.GetReject() && wc.isVoter(witness) {
		wc.heldRejection = proto.CloneOf(m)
	}
	return true
}

// releaseRejection returns nil unless m grants a pre-vote. In that case it removes and returns the witness rejection
// that holdRejection saved, if any, for the caller to process again.
func (wc *witnessCheck) releaseRejection(m *raftpb.Message) (held *raftpb.Message) {
	if m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject() {
		held, wc.heldRejection = wc.heldRejection, nil
	}
	return held
}

// hearsDataQuorum reports whether this member has recently heard from a quorum, counting itself but no witnesses.
func (wc *witnessCheck) hearsDataQuorum() bool {
	voters, running := wc.membership.Voters(), 0
	for _, id := range voters {
		at, heard := wc.witnesses.heard[id]
		heard = heard && wc.tick-at <= uint64(hearTimeouts*wc.cfg.ElectionTicks) && !wc.links[id].closed()
		if id == wc.cfg.Self.ID || heard && !wc.witnesses.has(id) {
			running++
		}
	}
	return running > len(voters)/2
}

// laterTermHasLasted reports whether a witness has reported a term above this leader's for so long that the leader
// should step down. A witness can get such a term from a failed candidate, and then ignores the leader until a new
// election is held. But the witness may also be lying, so the wait quadruples after each election that it forces.
func (wc *witnessCheck) laterTermHasLasted(term uint64) bool {
	l := &wc.later
	if l.own != term {
		l.own, l.since = term, wc.tick
	}
	if wc.tick-l.since < uint64(hearTimeouts*wc.cfg.ElectionTicks)<<(2*l.accepted) {
		return false
	}
	l.accepted++
	return true
}

// TokenHolder returns the ID of the member that joined with the given witness token, or 0 if none did. It also reports
// whether that member has been removed.
func TokenHolder(all *replicated.Membership, token string) (id cluster.NodeID, removed bool) {
	if token == "" {
		return 0, false
	}
	for _, m := range all.Members {
		if m.WitnessToken == token {
			return m.ID, false
		}
	}
	for _, t := range all.Removed {
		if t.WitnessToken == token {
			return t.ID, !slices.ContainsFunc(all.Leaving, func(m cluster.Member) bool { return m.ID == t.ID })
		}
	}
	return 0, false
}
