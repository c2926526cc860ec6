package replica

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// A witness is a voter whose log has the index and the term of each entry, but no commands. It never campaigns, so it
// never has to send its log to anybody. docs/internals/witness.md argues why that is safe, and why it can't keep the
// remaining data member from being elected.
//
// This file has what a witness does differently from other followers. witness_feed.go has what a leader sends it,
// witness_check.go what members accept from it, and degraded.go decides when its acknowledgements may count.

// witnesses is a member's state about the witnesses of its cluster.
type witnesses struct {
	// feeds has an element for each witness that this process has known. A removed witness stays, because raft may
	// still have a message with commands for it.
	feeds   map[cluster.NodeID]*feed
	heard   map[cluster.NodeID]uint64 // tick of each peer's last message; empty until there is a witness
	outline outline
	later   laterTerm

	heldPreVote   *raftpb.Message // on a witness; see watchLeaderAsWitness
	heldRejection *raftpb.Message // on a candidate; see holdRejection
}

// IsWitness reports whether id, which may be this member's ID, belongs to a member that stores no data. It is true
// once this member has applied the entry that adds the witness, and stays true after the witness is removed.
func (r *Replica) IsWitness(id cluster.NodeID) bool { return r.witnesses.feeds[id] != nil }

// noteWitnesses creates a feed for each new witness. It must be called when members are added.
func (r *Replica) noteWitnesses() {
	for _, m := range slices.Concat(r.membership.Members, r.membership.Leaving) {
		if !m.NodeRole.StoresData() && !r.IsWitness(m.ID) {
			r.witnesses.feeds[m.ID] = &feed{}
		}
	}
}

// watchLeaderAsWitness runs at each tick on a witness. Raft gets no ticks there, because it would campaign. So it
// would ignore all requests for votes, unless it is told to forget a silent leader.
func (r *Replica) watchLeaderAsWitness() {
	if r.basic.Lead == raft.None || r.tick-r.leaderAt < uint64(r.cfg.ElectionTicks) {
		return
	}
	_ = r.raft.ForgetLeader() // never fails on a follower
	// The only candidate may have asked for a pre-vote just before, which raft has ignored. Respond now, because the
	// candidate would take up to two election timeouts to ask again.
	if m := r.witnesses.heldPreVote; m != nil {
		r.witnesses.heldPreVote = nil
		r.stepRaft(m)
	}
}

// noteAsWitness records a message that this witness has received.
func (r *Replica) noteAsWitness(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		// Only these messages show that the sender leads. If a former leader's requests for votes counted too, this
		// witness would never forget that leader, and would ignore the requests for ever.
		if m.GetTerm() >= r.basic.GetTerm() {
			r.leaderAt, r.witnesses.heldPreVote = r.tick, nil
		}
	case raftpb.MsgPreVote:
		if r.basic.Lead != raft.None {
			r.witnesses.heldPreVote = m
		}
	}
}

// describeLog adds the state of this witness's log to a response, in fields that raft doesn't use there. The commit
// index tells a leader from where to send entries. From the last entry and the checksum of the voters, a
// candidate learns why its pre-vote is rejected, and which writes it may lack.
func (r *Replica) describeLog(m *raftpb.Message) {
	if r.cfg.Self.NodeRole.StoresData() {
		return
	}
	switch m.GetType() {
	case raftpb.MsgPreVoteResp:
		encodeLogEnd(m, r.witnesses.outline.term(r.last), r.last, r.votersChecksum())
		if m.GetReject() {
			encodeOffer(m, r.ownBlankEnd())
		}
		fallthrough
	case raftpb.MsgVoteResp, raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
		encodeWitnessCommit(m, r.basic.GetCommit())
	}
}

// votersChecksum returns a checksum of the voters' IDs. It returns 0 while the voters may be changing.
func (r *Replica) votersChecksum() uint64 {
	if len(r.confs) > 0 || len(r.conf.GetVotersOutgoing()) > 0 {
		return 0
	}
	return encodeVoters(r.conf.GetVoters())
}

// whyWitnessAhead returns a reason if no leader is elected because a witness has confirmed entries that no running data
// member has. Only the running member with the most recent log returns it.
func (r *Replica) whyWitnessAhead() []event.Reason {
	if len(r.witnesses.feeds) == 0 || !r.cfg.Self.NodeRole.StoresData() || !r.longLeaderless() {
		return nil
	}
	own := r.ownLog()
	var witness cluster.Member
	var ahead reportedLog
	var silent []string
	for _, m := range r.membership.Members {
		l, ok := r.logOf(m.ID)
		switch later := cmp.Or(cmp.Compare(l.term, own.term), cmp.Compare(l.index, own.index)) > 0; {
		case m.Role != cluster.Voter:
		case !ok && m.NodeRole.StoresData():
			silent = append(silent, m.Name)
		case later && !m.NodeRole.StoresData():
			witness, ahead = m, l
		case later:
			return nil
		}
	}
	if witness.ID == 0 {
		return nil
	}
	// If the witness's log and this member's log end in the same term, they agree up to this member's last index.
	// Otherwise they agree at least up to this member's commit index.
	shared := min(r.basic.GetCommit(), ahead.index-1)
	if own.term == ahead.term {
		shared = own.index
	}
	entries := fmt.Sprintf("the log entries %d to %d", shared+1, ahead.index)
	// The silent voters, or voters that this member doesn't know, may have committed more without the witness.
	sameVoters := ahead.voters != 0 && ahead.voters == r.votersChecksum()
	if !sameVoters || len(silent) > len(r.membership.Voters())/2 {
		entries = fmt.Sprintf("the log entries from %d on", shared+1)
	} else if shared+1 == ahead.index {
		entries = fmt.Sprint("the log entry ", ahead.index)
	}
	self := r.cfg.Self.Name
	if len(silent) == 0 {
		return []event.Reason{diagnose.WitnessAheadOfAll(self, witness.Name, entries, r.membership.Cluster)}
	}
	slices.Sort(silent)
	return []event.Reason{diagnose.WitnessAhead(silent, self, witness.Name, entries, r.membership.Cluster)}
}
