package replica

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Raft replaces a leader that has been silent for an election timeout. A crashed process is
// not merely silent: its connections are closed, and its port refuses new ones. This file
// uses that evidence to hold the election early, which is called a failover.
//
// The evidence may be false, so three rules protect a leader that works:
//
//   - The connections must be gone in both directions. If a proxy in front of the leader
//     restarts, the connections that the leader has dialled stay open.
//   - The evidence must last for waitSteps. The leader dials again at each step, so it
//     refutes the evidence if a proxy returns in that time. The wait starts again when any
//     peer connects: this member's own port may have been unreachable until then.
//   - A member votes early only if it has the evidence itself. The election begins with a
//     pre-vote, so a minority can't raise the term.
//
// A failover changes only the time of an election. Raft's safety doesn't depend on it, and
// if it fails, raft's own timer starts the next election.

// A failover, the early election after a leader's crash, counts time in steps that are shorter than a tick.
const (
	// stepsPerTimeout is the number of FailoverTick calls per election timeout. A member abandons an early election
	// after this many calls.
	stepsPerTimeout = 50
	// waitSteps is how long, in FailoverTick calls, the leader must appear crashed before an early election starts.
	// Lease expiry in package lessor relies on this minimum gap between leaders.
	waitSteps = 7
	// yieldSteps is the number of calls of FailoverTick for which a member doesn't campaign after granting a pre-vote.
	yieldSteps = 4
	// retrySteps is how many FailoverTick calls a candidate waits for the remaining votes after a rejection.
	retrySteps = 2
)

// FailoverStep returns the interval between calls to [Replica.FailoverTick]. A member must redial a lost peer at least
// once per interval.
func FailoverStep(electionTimeout time.Duration) time.Duration {
	return electionTimeout / stepsPerTimeout
}

// link is the state of the connections between this member and a peer.
type link struct {
	open    int  // connections that the peer has dialled
	hungUp  bool // the last of them was closed or reset, and did not time out
	refused bool // this member's last attempt that had a result was refused

	downAt uint64 // tick since which down has returned true
}

// closed reports whether the peer has closed its connections, and has not dialled again.
func (l link) closed() bool { return l.open == 0 && l.hungUp }

// down reports whether the peer's process seems to have ended.
func (l link) down() bool { return l.closed() && l.refused }

// links holds the state of the connections to each peer.
type links map[cluster.NodeID]link

// quorumHungUp reports whether so many voters have closed their connections to this member that the rest can't form a
// quorum. It modifies the voters slice.
func (ls links) quorumHungUp(voters []cluster.NodeID) bool {
	quorum := len(voters)/2 + 1
	return len(slices.DeleteFunc(voters, func(id cluster.NodeID) bool { return ls[id].closed() })) < quorum
}

// failover starts an election early when the leader's connections show that it has crashed.
type failover struct {
	*shared
	links   links
	workers *workers

	attempt
}

// attempt is a follower's attempt to replace a leader that seems to have crashed. The zero
// value means that there is none.
type attempt struct {
	leader    cluster.NodeID
	term      uint64 // of that leader
	restarted bool   // a new process of the leader has connected, so the crash is certain

	steps    int    // since the failover began
	waited   int    // steps for which the evidence has lasted
	pause    int    // steps until this member may campaign
	yielded  bool   // this member has left the election to another since its last campaign
	rejected uint64 // last term in which a voter rejected this member as a candidate
}

// LinkChanged records an event on the connections to a peer.
func (r *Replica) LinkChanged(id cluster.NodeID, e wire.LinkEvent) { r.failover.linkChanged(id, e) }

func (f *failover) linkChanged(id cluster.NodeID, e wire.LinkEvent) {
	l := f.links[id]
	switch e {
	case wire.PeerConnected:
		l.open++
		// A peer has connected, so this member's own port may have been unreachable until now. A leader that seems to
		// have crashed may just have been unable to connect. Give it time by restarting the wait for an early election.
		f.waitAgain()
	case wire.PeerHungUp, wire.PeerTimedOut:
		// Record whether the peer has closed the connection itself, which suggests that it has crashed. A timeout
		// doesn't suggest that, because the peer may still be running behind a partition.
		l.open, l.hungUp = l.open-1, e == wire.PeerHungUp
	case wire.DialRefused, wire.DialAnswered:
		l.refused = e == wire.DialRefused
	}
	if !f.links[id].down() {
		l.downAt = f.tick
	}
	f.links[id] = l
	f.watchLeaderLink()
}

// waitAgain resets the timer for the early election that follows a suspected leader crash. It does nothing if the
// leader is known to have restarted, which proves the crash.
func (f *failover) waitAgain() {
	if !f.restarted {
		f.waited = 0
	}
}

// PeerRestarted records that a peer has reconnected after a restart. It must be called before the new process's
// messages are passed to Step. If the peer was the leader, it has lost that role, so an early election follows.
func (r *Replica) PeerRestarted(id cluster.NodeID) {
	delete(r.planner.stopping, id)
	r.failover.peerRestarted(id)
}

func (f *failover) peerRestarted(id cluster.NodeID) {
	if id == cluster.NodeID(f.basic.Lead) {
		f.begin()
	}
	if f.leader == id {
		// Shorten the wait for the election to one step, because the leader's old process has certainly ended.
		f.restarted, f.waited = true, max(f.waited, waitSteps-1)
	}
}

// watchLeaderLink starts the wait for an early election if the leader seems to have crashed. It runs when a connection
// or the leader changes.
func (f *failover) watchLeaderLink() {
	if f.basic.Lead != raft.None && f.basic.GetTerm() != f.term {
		f.attempt = attempt{} // the election is over
	}
	if f.links[cluster.NodeID(f.basic.Lead)].down() {
		f.begin()
	}
}

func (f *failover) begin() {
	if !f.active() {
		f.attempt = attempt{leader: cluster.NodeID(f.basic.Lead), term: f.basic.GetTerm()}
	}
}

// FailingOver reports whether this member is trying to replace a crashed leader before the election timeout. Meanwhile
// the caller must call [Replica.FailoverTick] at intervals of [FailoverStep].
func (r *Replica) FailingOver() bool { return r.failover.active() }

func (f *failover) active() bool { return f.leader != 0 }

// hasEvidence reports whether the leader that this member is trying to replace still seems to have crashed.
func (f *failover) hasEvidence() bool {
	return f.restarted || f.links[f.leader].down()
}

// FailoverTick advances the failover timer by one [FailoverStep]. The timer starts an early election after a leader
// crashes.
func (r *Replica) FailoverTick() { r.failover.step() }

func (f *failover) step() {
	if !f.active() {
		return
	}
	now := f.raft.BasicStatus() // f.basic is updated only in Effects
	f.steps++
	f.pause = max(f.pause-1, 0)
	switch {
	case f.steps > stepsPerTimeout, now.Lead != raft.None && (now.GetTerm() != f.term || !f.hasEvidence()):
		f.attempt = attempt{}
		return
	case !f.hasEvidence():
		f.waited = 0
		return
	}
	// Delay the election in case the old leader is still alive. A leader renews leases for a short time without
	// contacting a quorum, so it could otherwise renew a lease that its successor has revoked.
	if f.waited++; f.waited < waitSteps {
		return
	}
	// Make raft forget the crashed leader. Otherwise it would ignore requests for votes until an election timeout has
	// passed since that leader's last message.
	if now.Lead != raft.None {
		_ = f.raft.ForgetLeader() // never fails on a follower
	}
	if f.hasTurn() && f.mayCampaignEarly(now) {
		f.yielded = false
		_ = f.raft.Campaign() // a member that can't campaign yet tries again at its next turn
	}
}

// hasTurn reports whether it is this member's turn to campaign after the leader's crash. The voters take turns of one
// failover step each, so that they don't split the vote. The turns begin one step after the voters have forgotten the
// leader.
func (f *failover) hasTurn() bool {
	order, turn := f.successors(), f.waited-waitSteps-1
	if turn < 0 || len(order) == 0 {
		return false
	}
	return turn%len(order) == slices.Index(order, f.cfg.Self.ID)
}

// successors returns the voters that could replace the crashed leader, in the order in which they campaign. Only voters
// with data qualify. Those in the policy's leader zones come first, to avoid a later leadership transfer.
func (f *failover) successors() []cluster.NodeID {
	policy := f.policy()
	rank := func(id cluster.NodeID) int {
		m, _ := f.membership.Member(id)
		return policy.ZoneRank(m.Zone)
	}
	ids := slices.DeleteFunc(f.electable(), func(id cluster.NodeID) bool { return id == f.leader })
	slices.SortFunc(ids, func(a, b cluster.NodeID) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b)) })
	return ids
}

// mayCampaignEarly reports whether this member can campaign without disturbing an election in progress. If the term has
// risen since the leader crashed, an election has begun. This member then campaigns only if it was rejected as a
// candidate in that term, and the voters have had time to store their votes.
func (f *failover) mayCampaignEarly(now raft.BasicStatus) bool {
	if f.pause > 0 || f.workers.delaysCampaign() {
		return false
	}
	return now.GetTerm() == f.term ||
		now.GetTerm() == f.rejected && f.workers.votes.writing == 0 && f.tick >= f.workers.votes.until
}

// admit reports whether raft may handle m. While a crashed leader is being replaced, it records the progress of that
// election, and drops the pre-vote messages that could depose a working leader.
func (f *failover) admit(m *raftpb.Message) bool {
	if !f.active() {
		return true
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if m.GetTerm() == f.term {
			f.waitAgain()
		}
	case raftpb.MsgPreVote:
		if !f.evidenceLasted() {
			return false // raft would grant it if the evidence was refuted after ForgetLeader
		}
		if f.yieldsTo(m) {
			f.yielded, f.pause = true, yieldSteps
		}
	case raftpb.MsgPreVoteResp:
		// Drop a granted pre-vote if the leader has reappeared, or if this member has left the election to another. A
		// quorum of pre-votes would raise the term, which deposes a working leader.
		return m.GetReject() || f.evidenceLasted() && !f.yielded
	case raftpb.MsgVoteResp:
		if m.GetReject() && m.GetTerm() > f.rejected {
			f.rejected, f.pause = m.GetTerm(), retrySteps
		}
	}
	return true
}

// evidenceLasted reports whether the leader has seemed to be down for long enough that this member may take part in
// an early election.
func (f *failover) evidenceLasted() bool { return f.hasEvidence() && f.waited >= waitSteps }

// yieldsTo reports whether this member should let the sender of the pre-vote request m campaign in its place. Raft lets
// several members win a pre-vote, and they would then split the vote. So if two members campaign at once, the one with
// the longer log continues. On a tie, the one that comes first in [failover.successors] does. The terms of their last
// entries are not compared, because they rarely differ between followers of one leader.
func (f *failover) yieldsTo(m *raftpb.Message) bool {
	now := f.raft.BasicStatus()
	switch {
	case m.GetTerm() <= now.GetTerm() || m.GetIndex() < f.last:
		return false // raft rejects the request
	case m.GetIndex() > f.last || now.RaftState != raft.StatePreCandidate:
		return true
	}
	order := f.successors()
	return slices.Index(order, cluster.NodeID(m.GetFrom())) < slices.Index(order, f.cfg.Self.ID)
}
