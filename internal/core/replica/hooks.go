package replica

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// This file states the order in which the parts of a Replica see incoming messages, ticks and outgoing messages. The
// comments say what would go wrong in another order.

// Step handles a raft message from a peer. The caller has checked that the message comes
// from the node in From, is for this member, and that both are in the same cluster.
func (r *Replica) Step(m *raftpb.Message) {
	// 1. Filter messages from a witness first, because a witness is not trusted. Otherwise a false acknowledgement
	// could make step 3 conclude that this member has lost entries, and halt it.
	from := cluster.NodeID(m.GetFrom())
	if f := r.witnesses.feeds[from]; f != nil {
		if m = r.witnessCheck.filter(m, f); m == nil {
			return
		}
		if m.GetType() == raftpb.MsgPreVoteResp {
			r.doubts.noteLog(m)
		}
	}
	if consumed := r.witnesses.note(m); consumed {
		return
	}

	// 2. Convert votes and snapshots to the form that raft expects. Do this after step 1, because the conversion can
	// lose the commit index in a witness's message. Do it before step 3, which needs converted messages: some granted
	// votes arrive encoded as rejections, and step 3 may set a snapshot aside for later.
	m = unwrapVote(withReceiver(m))

	// 3. Drop the messages that raft must not see, before step 4 takes them as a sign that their sender is healthy.
	if !r.admit(m) {
		return
	}

	// 4. Record the message before it changes raft's term, vote or role. noteReceived needs the earlier state to
	// explain a refused vote, and takeOffer acts only while this member is still a pre-candidate.
	r.lastAck.received(m)
	r.election.noteReceived(m)
	if !r.cfg.Self.NodeRole.StoresData() {
		r.asWitness.note(m)
	} else if from == cluster.NodeID(r.basic.Lead) {
		r.leaderAt = r.tick
	}
	r.peers.noteUnlisted(m)
	r.peers.note(m)
	r.degraded.note(m)
	r.witnessCheck.takeOffer(m)

	// 5. Pass the message to raft, with two exceptions: a ReadIndex request that this leader confirms without raft, and
	// a repeated heartbeat response from a distant learner. That response is dropped only now, so that step 4 still
	// records that the learner is alive.
	if m.GetType() == raftpb.MsgReadIndex && r.reads.confirm(m) || r.peers.repeatsProbe(m) {
		return
	}
	r.stepRaft(m)

	// 6. Now that raft has counted this pre-vote or acknowledgement (step 5), do the work that depends on it.
	if held := r.witnessCheck.releaseRejection(m); held != nil {
		r.Step(held)
	}
	if isAck(m) {
		r.fillVacancy(from)
		if r.degraded.status.Lacks(from) {
			r.degraded.update()
		}
	}
}

// admit reports whether raft may handle the incoming message m now.
func (r *Replica) admit(m *raftpb.Message) bool {
	switch {
	case !r.terms.admit(m), r.terms.lacksAcknowledged(m), r.peers.rejectsMatched(m):
		// Drop a message that implies a disk has lost synced entries, which raft assumes can't happen. This check must
		// precede the MsgSnap case, because a snapshot held back there is later passed to raft without further checks.
		if r.out.Diverged != nil {
			r.Halt()
		}
		return false
	case m.GetType() == raftpb.MsgProp:
		return false // commands are forwarded with HandleForward
	case m.GetType() == raftpb.MsgReadIndex && !r.leads():
		return false // the commit index in a response might be behind; the peer asks again
	case m.GetType() == raftpb.MsgSnap && r.workers.applies > 0:
		// Hold back the snapshot until the applier is idle. Raft adopts a snapshot's configuration immediately, so any
		// older configuration changes still queued would be applied on top of it.
		r.heldSnapshot = m
		return false
	}
	// Call failover.admit last, because it takes any message from the leader as proof that the leader works. A message
	// that another check refuses must not count as such proof.
	return !r.refusesLeadership(m) && r.failover.admit(m)
}

// Tick advances the time by one tick.
func (r *Replica) Tick() {
	r.tick++
	if r.basic.Lead != raft.None {
		r.workers.votes.until = 0 // the election is over
	}
	// 1. Tick raft first, so that later steps don't repeat or wait for a leadership transfer that has just timed out.
	// Skip the tick when raft must not campaign: on a witness, on a halted member, and while an election is waiting for
	// votes to reach disk.
	if !r.cfg.Self.NodeRole.StoresData() {
		if preVote := r.asWitness.watchLeader(); preVote != nil {
			r.stepRaft(preVote)
		}
	} else if !r.terms.halted && (r.basic.Lead != raft.None || !r.workers.votesPending()) {
		r.raft.Tick()
	}
	r.reads.retry()

	// 2. Determine which peers keep up, whether the cluster is degraded, and which peer limits the write rate. The
	// order matters, because each call uses the result of the one before.
	r.peers.watch()
	r.degraded.update()
	r.pace.watch()
	r.outline.trim(r.applied)

	// 3. Refresh the stall status of the log writer and the state machine before deciding whether to hand over
	// leadership. With a stale status, time spent installing a snapshot could count as a stall.
	r.workers.watch()
	if r.termStart > 0 {
		r.transfers.handOverIfStalled()
		r.transfers.timeOtherVoters()
	}
	r.watchLeader()
	r.doubts.watch()
	r.transfers.repeat()

	// 4. Plan membership changes last. If the planner ran before step 2, it could promote a learner that has just
	// fallen behind.
	if r.tick%uint64(r.cfg.HeartbeatTicks*2) == 0 {
		r.plan()
		r.updateOwnEntry()
	}
}

// prepare reports whether a message from raft may be sent, and if so adds muster's fields to it. The caller must first
// pass the message's Ready to updateLeader and terms.record, or the fields would describe an older log.
func (r *Replica) prepare(m *raftpb.Message) bool {
	switch {
	case r.witnesses.withholds(m, r.degraded.needsWitness):
		// A witness must not receive data, so drop the appends and snapshots that raft addresses to it. witnesses.feed
		// sends stripped copies instead.
		return false
	case !r.witnesses.has(cluster.NodeID(m.GetTo())) && (r.peers.repeatsHeartbeat(m) || r.peers.omitsHeartbeat(m)):
		return false
	case m.GetType() == raftpb.MsgPreVote && r.workers.delaysCampaign():
		return false // raft tries again after an election timeout if there is no leader
	}
	r.annotate(m)
	return true
}

// annotate adds muster's fields to an outgoing message; encoding.go lists them.
func (r *Replica) annotate(m *raftpb.Message) {
	// Record a granted vote before markVote, which may turn the vote into a rejection.
	r.election.noteSent(m)
	r.doubts.markVote(m)

	r.election.noteTransfer(m)
	r.terms.attachSummary(m)
	r.markUnlisted(m)
	r.markApplied(m)
	encodeDegraded(m, r.degraded.status)
	r.asWitness.describeLog(m)
}
