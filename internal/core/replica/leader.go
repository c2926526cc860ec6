package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// updateLeader copies the term, role and leader from rd, and handles any change.
func (r *Replica) updateLeader(rd raft.Ready) {
	if n := len(rd.Entries); n > 0 {
		r.last = rd.Entries[n-1].GetIndex()
	}
	was := r.basic
	if rd.SoftState != nil {
		r.basic.SoftState = *rd.SoftState
	}
	if rd.HardState != nil {
		r.basic.HardState = rd.HardState
	}
	now := r.basic
	if now.RaftState != raft.StateLeader {
		r.termStart = 0
	} else if was.RaftState != raft.StateLeader || was.GetTerm() != now.GetTerm() {
		r.startTerm(rd.Entries)
	}
	if was.Lead != now.Lead {
		r.leaderSince = r.tick
		if now.Lead != raft.None {
			r.election.ballots, r.election.decided = nil, now.GetTerm()
		}
	}
	if was.Lead == now.Lead && was.GetTerm() == now.GetTerm() {
		return
	}
	if now.Lead == raft.None || was.RaftState == raft.StateLeader && r.termStart == 0 {
		r.degraded.reset()
	}
	// Raft forgets its pending ReadIndex requests when the term or the role changes.
	r.reads.resend = true
	r.leaderAt = r.tick
	r.failover.watchLeaderLink()
	if was.RaftState == raft.StateLeader && r.termStart == 0 {
		r.copies.dropEarlyJoiners()
		r.copies.reset()
		r.planner.why = nil
		r.changes.abandon()
		r.proposals.rejectWaiting(r.proposals.needsLeadership) // before flush can forward them
	}
	if was.Lead != now.Lead || now.Lead != raft.None {
		lead := cluster.NodeID(now.Lead)
		mem, _ := r.membership.Member(lead)
		r.event(event.LeaderChanged{Term: now.GetTerm(), Leader: lead, Name: mem.Name})
	}
}

// startTerm initializes the leader's state after this member wins an election. It takes the entries about to be
// appended, which must include raft's empty first entry of the term.
func (r *Replica) startTerm(entries []*raftpb.Entry) {
	for _, e := range entries {
		if e.GetTerm() == r.basic.GetTerm() {
			r.termStart = e.GetIndex()
			break
		}
	}
	if r.termStart == 0 {
		panic(fmt.Sprintf("replica: leader of term %d without an entry of that term", r.basic.GetTerm()))
	}
	// Reset the sequence numbers with which this leader detects commands that were forwarded twice. The numbers of
	// earlier terms aren't needed, because HandleForward drops all commands of those terms.
	r.led, r.proposals.forwarded = r.basic.GetTerm(), map[cluster.NodeID]uint64{}
	r.terms.matched = map[cluster.NodeID]bool{}
	r.changes.inherited = len(r.confs) > 0
	// Forget what this member observed when it last led. No peer may be promoted or replaced on outdated information.
	r.peers.startTerm()
	r.planner.startTerm()
	r.transfers.startTerm()
	r.witnesses.startTerm()
	r.joinQueue.waiting, r.namesakes.refused = nil, nil
	r.degraded.reset()
	r.copies.reset()
	r.outlineUnapplied()
	r.degraded.update() // min-copies must hold for the first write
}

// LeadsUpToDate reports whether this member leads and has applied all entries of earlier
// terms.
func (r *Replica) LeadsUpToDate() bool { return r.termStart > 0 && r.applied >= r.termStart }

// CampaignAtStart starts an election without waiting for the election timeout, if this member
// is the only voter, or the first founder of a cluster with an empty log. There can be no
// leader to disturb then.
func (r *Replica) CampaignAtStart() {
	if len(r.membership.Voters()) == 1 || r.last == r.applied && r.basic.GetTerm() <= 1 {
		r.CampaignAsFounder()
	}
}

// CampaignAsFounder starts an election at once if this member is the first of the voters that store data. It must be
// called only if the cluster is known to have no leader.
func (r *Replica) CampaignAsFounder() {
	voters := r.electable()
	// Don't campaign after Halt. A sole voter would win without ticks or messages, and would write to its log.
	if len(voters) > 0 && voters[0] == r.cfg.Self.ID && !r.terms.halted && !r.joint() {
		_ = r.raft.Campaign() // after an error this member campaigns after the election timeout
	}
}

// CampaignIfSoleVoter starts an election if this member is the only voter and doesn't lead.
// [Replica.CampaignAtStart] is not enough if there are configuration changes after the newest
// snapshot, because raft refuses to campaign until they are applied.
func (r *Replica) CampaignIfSoleVoter() {
	if r.basic.Lead != raft.None || r.applied < r.basic.GetCommit() || r.joint() || r.terms.halted {
		return
	}
	sole := slices.Equal(r.conf.GetVoters(), []uint64{uint64(r.cfg.Self.ID)})
	if sole && r.membership.Generation >= r.cfg.Generation && r.raft.BasicStatus().RaftState == raft.StateFollower {
		_ = r.raft.Campaign() // see CampaignAtStart
	}
}
