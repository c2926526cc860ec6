package replica

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
)

// peers is what a leader knows about the other members in its term.
type peers struct {
	*shared
	links     links
	workers   *workers
	witnesses *witnesses

	known    map[cluster.NodeID]*peer
	catchUps map[cluster.NodeID]*catchUp
	stored   map[cluster.NodeID]uint64 // highest index that each member has acknowledged; raft may know less, see copies
	added    map[cluster.NodeID]uint64 // tick at which this leader added a member
	began    uint64                    // tick at which the term began
}

// peer is what a leader knows about a member that it has heard from. All times are
// ticks of the leader.
type peer struct {
	last   uint64 // last response
	since  uint64 // first response after the last interruption
	silent bool   // no response arrived for an election timeout, or messages to the peer were lost

	// Both fields hold the last tick at which the peer acknowledged an entry or had nothing to acknowledge. Unlike
	// acked, stored doesn't advance while raft is probing the peer, for example right after an election.
	acked, stored uint64
	match         uint64 // highest acknowledged index
	apply         applyProgress
	traffic       appendTraffic

	stall    stall  // last report of the peer about its disk and its state machine
	reported uint64 // tick of that report; 0 if there was none

	round    uint64 // index that ends the current catch-up round; 0 before the first one
	began    uint64 // when the round began
	caughtUp bool   // the last round took less than an election timeout
}

func (ps *peers) startTerm() {
	clear(ps.known)
	clear(ps.catchUps)
	clear(ps.added)
	ps.began = ps.tick
}

// responds reports whether a member has responded within an election timeout, and no message to it was lost since.
func (ps *peers) responds(id cluster.NodeID) bool {
	return ps.known[id].active(ps.tick, ps.cfg.ElectionTicks)
}

// silence returns how many ticks the peer has been silent. The unseen result is true only if the peer is known never to
// have responded since it was added.
func (ps *peers) silence(id cluster.NodeID) (ticks int, unseen bool) {
	if h := ps.known[id]; h != nil {
		return int(ps.tick - h.last), false
	}
	added, ok := ps.added[id]
	// Don't count the time before this term. The peer may have been responding to the previous leader, and must not be
	// declared dead right after an election.
	return int(ps.tick - max(ps.began, added)), ok
}

// note marks m's sender as alive if this member leads and m is an append or heartbeat response from the current term.
func (ps *peers) note(m *raftpb.Message) {
	from := cluster.NodeID(m.GetFrom())
	// Only a response proves that the peer receives this leader's messages. A peer whose firewall blocks inbound
	// traffic can still send vote and read requests.
	responds := m.GetType() == raftpb.MsgAppResp || m.GetType() == raftpb.MsgHeartbeatResp
	if ps.termStart == 0 || !responds || m.GetTerm() != ps.basic.GetTerm() {
		return
	}
	p := ps.known[from]
	if p == nil || p.silent {
		// After an interruption the peer must catch up and prove stable again before it can be promoted.
		p = &peer{since: ps.tick, acked: ps.tick, stored: ps.tick}
		ps.known[from] = p
	}
	p.last = ps.tick
	p.traffic.acked = p.traffic.acked || isAck(m)
	ps.noteApplied(p, m)
}

// active reports whether the peer responds. p may be nil.
func (p *peer) active(tick uint64, electionTicks int) bool {
	return p != nil && !p.silent && tick-p.last <= uint64(electionTicks)
}

func (p *peer) disconnect(c *catchUp, tick uint64) {
	if !p.silent {
		p.silent = true
		c.disconnects, c.disconnected, c.taken = c.disconnects+1, tick, 0
	}
}

// watch runs at each tick on a leader. It updates the state of all peers.
func (ps *peers) watch() {
	if ps.termStart == 0 {
		return
	}
	progress := ps.progress()
	for _, m := range ps.membership.Members {
		p, c, last := ps.known[m.ID], ps.catchUpOf(m.ID), ps.witnesses.expected(m.ID)
		c.noteProgress(ps.tick, progress[m.ID].Match, last)
		if p == nil {
			continue
		}
		if !p.active(ps.tick, ps.cfg.ElectionTicks) {
			p.disconnect(c, ps.tick)
			continue
		}
		p.noteAcks(ps.tick, progress[m.ID], last)
		match := progress[m.ID].Match
		if p.endRound(ps.tick, ps.cfg.ElectionTicks, match, last) {
			c.rounds++
		}
		c.addSample(sample{ps.tick, match, last})
	}
}

func (p *peer) noteAcks(tick uint64, pr tracker.Progress, last uint64) {
	if pr.Match != p.match || pr.Match >= last {
		p.match, p.stored = pr.Match, tick
	}
	if p.stored == tick || pr.State != tracker.StateReplicate {
		p.acked = tick
	}
}

// watchLeader runs on each tick and makes a follower forget a silent leader. Voters do that anyway when they campaign,
// but learners never campaign, so they would keep forwarding commands and reads to the old leader.
func (r *Replica) watchLeader() {
	if r.termStart == 0 && r.basic.Lead != raft.None && r.tick-r.leaderAt > uint64(2*r.cfg.ElectionTicks) {
		_ = r.raft.ForgetLeader() // never fails on a follower
	}
}

// progress returns the replication progress of all members. It is meaningful only while this member leads.
func (ps *peers) progress() map[cluster.NodeID]tracker.Progress {
	out := make(map[cluster.NodeID]tracker.Progress, len(ps.membership.Members))
	ps.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if f := ps.witnesses.feeds[cluster.NodeID(id)]; f != nil {
			pr.State = f.state() // raft's own messages are never sent
		}
		pr.Match = max(pr.Match, ps.stored[cluster.NodeID(id)]) // raft may have got only a part
		out[cluster.NodeID(id)] = pr
	})
	return out
}
