package replica

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reach"
)

// election records, for diagnostics, the votes that this member has seen since it last knew a leader.
type election struct {
	*shared

	decided uint64   // last term that had a leader
	ballots []ballot // at most one for each candidate, voter and kind

	transferTerm uint64 // term of the last election that a leader has asked for
}

type ballot struct {
	reach.Ballot
	tick uint64
}

const (
	maxBallots     = 64 // other nodes could make this member remember more
	ballotTimeouts = 10 // number of election timeouts for which a ballot is shown
)

// noteReceived records an incoming vote request or response for diagnostics, before
// raft handles it. A request is recorded as refused until election.noteSent sees raft grant
// the vote.
func (e *election) noteReceived(m *raftpb.Message) {
	from, self, typ := cluster.NodeID(m.GetFrom()), e.cfg.Self.ID, m.GetType()
	e.noteTransfer(m)
	switch typ {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		b := reach.Ballot{Candidate: from, Voter: self, Term: m.GetTerm(), Poll: typ == raftpb.MsgPreVote}
		now := e.raft.BasicStatus()
		switch vote := cluster.NodeID(now.GetVote()); { // the order of raft's rules
		case b.Term < now.GetTerm():
			b.Why = reach.RefusedOldTerm
		case e.hasLeader() && !isTransferVote(m): // Raft thesis, section 4.2.3
			b.Why = reach.RefusedHearsLeader
		case b.Term == now.GetTerm() && vote != 0 && vote != from:
			b.Why = reach.RefusedVoted
		default:
			b.Why = reach.RefusedLogBehind
		}
		e.addBallot(b)
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		b := reach.Ballot{Candidate: self, Voter: from, Term: m.GetTerm(), Poll: typ == raftpb.MsgPreVoteResp, Granted: !m.GetReject()}
		if m.GetReject() && m.GetTerm() > e.basic.GetTerm()+1 {
			b.Why = reach.RefusedOldTerm
		}
		e.addBallot(b)
	}
}

// noteSent inspects an outgoing message, and records any vote or pre-vote that it grants.
func (e *election) noteSent(m *raftpb.Message) {
	if typ := m.GetType(); m.GetReject() || typ != raftpb.MsgVoteResp && typ != raftpb.MsgPreVoteResp {
		return
	}
	for i := range e.ballots {
		b := &e.ballots[i]
		if b.Candidate == cluster.NodeID(m.GetTo()) && b.Voter == e.cfg.Self.ID && b.Poll == (m.GetType() == raftpb.MsgPreVoteResp) {
			b.Granted, b.Why = true, ""
		}
	}
}

// noteTransfer records the term of m, if m is a vote request after a transfer of leadership.
func (e *election) noteTransfer(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgVote && isTransferVote(m) {
		e.transferTerm = m.GetTerm()
	}
}

// electsSuccessor reports whether the election that a transfer of leadership has started is still in progress.
func (e *election) electsSuccessor() bool {
	return e.transferTerm == e.basic.GetTerm() && e.decided < e.transferTerm && e.tick-e.leaderSince < uint64(e.cfg.ElectionTicks)
}

// hasLeader reports whether this member leads, or has heard from its leader within an
// election timeout.
func (e *election) hasLeader() bool {
	return e.termStart > 0 || e.basic.Lead != raft.None && e.tick-e.leaderAt < uint64(e.cfg.ElectionTicks)
}

func (e *election) addBallot(b reach.Ballot) {
	e.ballots = slices.DeleteFunc(e.ballots, func(x ballot) bool {
		return x.Candidate == b.Candidate && x.Voter == b.Voter && x.Poll == b.Poll
	})
	if len(e.ballots) < maxBallots {
		e.ballots = append(e.ballots, ballot{b, e.tick})
	}
}

// Election returns the vote requests and responses that this member has seen, for
// diagnostics.
func (r *Replica) Election() reach.Election {
	out := reach.Election{Term: r.basic.GetTerm(), Ballots: []reach.Ballot{}}
	if out.Term != r.election.decided {
		out.Vote = cluster.NodeID(r.basic.GetVote())
	}
	if r.basic.Lead == raft.None {
		out.Leaderless = max(1, r.millis(r.tick-r.leaderSince))
	}
	for _, x := range r.election.ballots {
		if r.tick-x.tick <= uint64(ballotTimeouts*r.cfg.ElectionTicks) {
			x.Ago = r.millis(r.tick - x.tick)
			out.Ballots = append(out.Ballots, x.Ballot)
		}
	}
	slices.SortFunc(out.Ballots, func(a, b reach.Ballot) int {
		return cmp.Or(cmp.Compare(a.Candidate, b.Candidate), cmp.Compare(a.Voter, b.Voter), cmp.Compare(a.Term, b.Term))
	})
	return out
}

// votes tracks the log writes that store a vote of this member; see votesPending.
type votes struct {
	writing int    // unfinished writes
	until   uint64 // tick until which the votes of other members are expected
}

// maxVoteTimeouts limits, in election timeouts, how long this member pauses its election timer while the other voters
// write their votes to disk. Without a limit, a lost vote request could stall the election.
const maxVoteTimeouts = 10

// votesPending reports whether this member is writing a vote to disk, or did so a
// moment ago. Raft's election timer is paused meanwhile. Otherwise no election could
// succeed when a write takes as long as the election timeout, because first the
// candidate and then the voters must write their votes.
func (w *workers) votesPending() bool { return w.votes.writing > 0 || w.tick <= w.votes.until }
