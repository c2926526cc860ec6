package replica

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// election records the votes that this member has seen since it last knew a leader. Raft doesn't depend on it.
type election struct {
	since   uint64   // tick at which the last leader was lost
	decided uint64   // last term that had a leader
	ballots []ballot // at most one for each candidate, voter and kind

	transferTerm uint64 // term of the last election that a leader has asked for
}

type ballot struct {
	cluster.Ballot
	tick uint64
}

const (
	maxBallots     = 64 // other nodes could make this member remember more
	ballotTimeouts = 10 // number of election timeouts for which a ballot is shown
)

// noteVoteMessage records an incoming vote request or response for diagnostics, before
// raft handles it. A request is recorded as refused until noteVoteSent sees raft grant
// the vote.
func (r *Replica) noteVoteMessage(m *raftpb.Message) {
	from, self, typ := cluster.NodeID(m.GetFrom()), r.cfg.Self.ID, m.GetType()
	r.noteTransfer(m)
	switch typ {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		b := cluster.Ballot{Candidate: from, Voter: self, Term: m.GetTerm(), Poll: typ == raftpb.MsgPreVote}
		now := r.raft.BasicStatus()
		switch vote := cluster.NodeID(now.GetVote()); { // the order of raft's rules
		case b.Term < now.GetTerm():
			b.Why = cluster.RefusedOldTerm
		case r.hasLeader() && !isTransferVote(m): // Raft thesis, section 4.2.3
			b.Why = cluster.RefusedHearsLeader
		case b.Term == now.GetTerm() && vote != 0 && vote != from:
			b.Why = cluster.RefusedVoted
		default:
			b.Why = cluster.RefusedLogBehind
		}
		r.addBallot(b)
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		b := cluster.Ballot{Candidate: self, Voter: from, Term: m.GetTerm(), Poll: typ == raftpb.MsgPreVoteResp, Granted: !m.GetReject()}
		if m.GetReject() && m.GetTerm() > r.basic.GetTerm()+1 {
			b.Why = cluster.RefusedOldTerm
		}
		r.addBallot(b)
	}
}

// noteVoteSent records that this member grants its vote, if the message m from raft does so.
func (r *Replica) noteVoteSent(m *raftpb.Message) {
	if typ := m.GetType(); m.GetReject() || typ != raftpb.MsgVoteResp && typ != raftpb.MsgPreVoteResp {
		return
	}
	for i := range r.election.ballots {
		b := &r.election.ballots[i]
		if b.Candidate == cluster.NodeID(m.GetTo()) && b.Voter == r.cfg.Self.ID && b.Poll == (m.GetType() == raftpb.MsgPreVoteResp) {
			b.Granted, b.Why = true, ""
		}
	}
}

// noteTransfer records the term of m, if m is a vote request after a transfer of leadership.
func (r *Replica) noteTransfer(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgVote && isTransferVote(m) {
		r.election.transferTerm = m.GetTerm()
	}
}

// electsSuccessor returns the value of [cluster.Status.Transferring].
func (r *Replica) electsSuccessor() bool {
	e := &r.election
	return e.transferTerm == r.basic.GetTerm() && e.decided < e.transferTerm && r.tick-e.since < uint64(r.cfg.ElectionTicks)
}

// hasLeader reports whether this member leads, or has heard from its leader within an
// election timeout.
func (r *Replica) hasLeader() bool {
	return r.termStart > 0 || r.basic.Lead != raft.None && r.tick-r.leaderAt < uint64(r.cfg.ElectionTicks)
}

func (r *Replica) addBallot(b cluster.Ballot) {
	e := &r.election
	e.ballots = slices.DeleteFunc(e.ballots, func(x ballot) bool {
		return x.Candidate == b.Candidate && x.Voter == b.Voter && x.Poll == b.Poll
	})
	if len(e.ballots) < maxBallots {
		e.ballots = append(e.ballots, ballot{b, r.tick})
	}
}

// Election returns the vote requests and responses that this member has seen, for
// diagnostics.
func (r *Replica) Election() cluster.Election {
	out := cluster.Election{Term: r.basic.GetTerm(), Ballots: []cluster.Ballot{}}
	if out.Term != r.election.decided {
		out.Vote = cluster.NodeID(r.basic.GetVote())
	}
	if r.basic.Lead == raft.None {
		out.Leaderless = max(1, r.millis(r.tick-r.election.since))
	}
	for _, x := range r.election.ballots {
		if r.tick-x.tick <= uint64(ballotTimeouts*r.cfg.ElectionTicks) {
			x.Ago = r.millis(r.tick - x.tick)
			out.Ballots = append(out.Ballots, x.Ballot)
		}
	}
	slices.SortFunc(out.Ballots, func(a, b cluster.Ballot) int {
		return cmp.Or(cmp.Compare(a.Candidate, b.Candidate), cmp.Compare(a.Voter, b.Voter), cmp.Compare(a.Term, b.Term))
	})
	return out
}

// votes tracks the log writes that store a vote of this member; see votesPending.
type votes struct {
	writing int    // unfinished writes
	until   uint64 // tick until which the votes of other members are expected
}

// maxVoteTimeouts limits the time for which this member waits for the votes of others,
// in election timeouts. A request may have been lost.
const maxVoteTimeouts = 10

// votesPending reports whether this member is writing a vote to disk, or did so a
// moment ago. Raft's election timer is paused meanwhile. Otherwise no election could
// succeed when a write takes as long as the election timeout, because first the
// candidate and then the voters must write their votes.
func (r *Replica) votesPending() bool { return r.votes.writing > 0 || r.tick <= r.votes.until }
