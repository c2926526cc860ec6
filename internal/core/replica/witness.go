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

// A witness is a voter that stores each entry's index and term, but no commands. It never campaigns, so it never has to
// replicate its log. docs/internals/witness.md explains why this is safe, and why a witness can't block the election of
// the remaining data member.
//
// This file covers how a witness differs from other followers. See witness_feed.go for what a leader sends to a
// witness, witness_check.go for what members accept from one, and degraded.go for when its acknowledgements count.

// witnesses tracks the members that may vote but store no data. On a leader, it sends them the log without commands.
type witnesses struct {
	*shared
	terms *terms

	// feeds holds the replication state of each witness that this process has known. A removed witness stays in the
	// map, because raft may still produce an append for it, which must not be sent.
	feeds map[cluster.NodeID]*feed
	heard map[cluster.NodeID]uint64 // tick of each peer's last message; empty until there is a witness
}

func (ws *witnesses) startTerm() {
	for _, f := range ws.feeds { // order-free: each is reset
		*f = feed{commit: f.commit}
	}
}

// StoresNoData reports whether id is known to belong to a member whose role stores no data. It is false until this
// replica has applied the entry that adds that member, and stays true after the member is removed.
func (r *Replica) StoresNoData(id cluster.NodeID) bool { return r.witnesses.has(id) }

func (ws *witnesses) has(id cluster.NodeID) bool { return ws.feeds[id] != nil }

// noteMembers starts to track each new witness in the membership. It must be called when members are added.
func (ws *witnesses) noteMembers() {
	for _, m := range slices.Concat(ws.membership.Members, ws.membership.Leaving) {
		if !m.NodeRole.StoresData() && !ws.has(m.ID) {
			ws.feeds[m.ID] = &feed{}
		}
	}
}

// asWitness holds the logic that runs only on a witness, a member that votes but stores no data.
type asWitness struct {
	*shared
	workers *workers

	heldPreVote *raftpb.Message // the last pre-vote request that raft has ignored because it knew a leader
}

// watchLeader runs on each tick of a witness, and makes raft forget a leader that has gone silent. A witness never
// ticks raft, so raft would otherwise ignore vote requests forever. If raft has already ignored a pre-vote request,
// watchLeader returns it, and the caller must step it again.
func (w *asWitness) watchLeader() (preVote *raftpb.Message) {
	if w.basic.Lead == raft.None || w.tick-w.leaderAt < uint64(w.cfg.ElectionTicks) {
		return nil
	}
	_ = w.raft.ForgetLeader() // never fails on a follower
	// Raft may just have ignored a pre-vote request from the only candidate. Handle it now, because the candidate could
	// take two election timeouts to ask again.
	preVote, w.heldPreVote = w.heldPreVote, nil
	return preVote
}

// note records when this witness last heard from a leader. While a leader is known, raft ignores pre-vote requests, so
// note saves the latest one for watchLeader.
func (w *asWitness) note(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		// Only these message types prove that the sender is the leader. If vote requests counted too, a deposed leader
		// that campaigns would still look like the leader, and this witness would ignore its requests forever.
		if m.GetTerm() >= w.basic.GetTerm() {
			w.leaderAt, w.heldPreVote = w.tick, nil
		}
	case raftpb.MsgPreVote:
		if w.basic.Lead != raft.None {
			w.heldPreVote = m
		}
	}
}

// describeLog piggybacks this witness's log state on a response, in fields that raft leaves unused. The commit index
// tells the leader where to resume sending. The last entry and the voter set checksum tell a candidate why its pre-vote
// was rejected, and which writes it may lack.
func (w *asWitness) describeLog(m *raftpb.Message) {
	if w.cfg.Self.NodeRole.StoresData() {
		return
	}
	switch m.GetType() {
	case raftpb.MsgPreVoteResp:
		encodeLogEnd(m, w.outline.term(w.last), w.last, w.votersChecksum())
		if m.GetReject() {
			encodeOffer(m, w.workers.ownBlankEnd())
		}
		fallthrough
	case raftpb.MsgVoteResp, raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
		encodeWitnessCommit(m, w.basic.GetCommit())
	}
}

// whyAhead diagnoses an election that is stuck because a witness's log is ahead of every running data member's. It
// returns nil except on the running data member with the most up-to-date log.
func (wc *witnessCheck) whyAhead() []event.Reason {
	if len(wc.witnesses.feeds) == 0 || !wc.cfg.Self.NodeRole.StoresData() || !wc.longLeaderless() {
		return nil
	}
	own := wc.doubts.ownLog()
	var witness cluster.Member
	var ahead reportedLog
	var silent []string
	for _, m := range wc.membership.Members {
		l, ok := wc.doubts.logOf(m.ID)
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
	common := min(wc.basic.GetCommit(), ahead.index-1)
	if own.term == ahead.term {
		common = own.index
	}
	entries := fmt.Sprintf("the log entries %d to %d", common+1, ahead.index)
	// Report an open-ended range if the missing entries may extend past the witness's log. That can happen if the
	// unresponsive voters form a majority, or if the set of voters may have changed.
	sameVoters := ahead.voters != 0 && ahead.voters == wc.votersChecksum()
	if !sameVoters || len(silent) > len(wc.membership.Voters())/2 {
		entries = fmt.Sprintf("the log entries from %d on", common+1)
	} else if common+1 == ahead.index {
		entries = fmt.Sprint("the log entry ", ahead.index)
	}
	self := wc.cfg.Self.Name
	if len(silent) == 0 {
		return []event.Reason{diagnose.WitnessAheadOfAll(self, witness.Name, entries, wc.membership.Cluster)}
	}
	slices.Sort(silent)
	return []event.Reason{diagnose.WitnessAhead(silent, self, witness.Name, entries, wc.membership.Cluster)}
}

func (ws *witnesses) anyVotes() bool {
	return slices.ContainsFunc(ws.membership.Members, func(m cluster.Member) bool {
		return !m.NodeRole.StoresData() && ws.isVoter(m.ID)
	})
}
