package replica

import (
	"cmp"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
)

// A leader drops the appends and snapshots that raft has for a witness, and sends its own, which have no commands. They
// state nothing but what the leader's log holds, and Raft lets a leader send any part of its log at any time. Raft
// itself checks them on the witness, and counts the acknowledgements.
//
// While the data members form a quorum, a witness gets only committed entries, in rare batches. So its
// acknowledgements commit nothing, and it is never ahead of that quorum.

const (
	// batchTimeouts is the number of election timeouts between two batches of entries with commands.
	batchTimeouts = 10
	// maxBatch is the number of entries at which a batch is sent earlier.
	maxBatch = 8192
	// maxWitnessLag is the number of applied entries above which a witness that lacks them gets a snapshot instead.
	maxWitnessLag = 4 * maxBatch
)

// feed is what a leader has sent to one witness in its term.
type feed struct {
	commit uint64 // the commit index in the witness's last response, also from before the term

	due     uint64 // the witness should get the entries up to this index
	dueAt   uint64 // tick at which due last rose to the commit index
	reading bool   // the witness waits for a read index, so the next batch is due at once

	started  bool   // if false, the entries are sent again from where the logs are known to agree
	sent     uint64 // highest index that was sent
	snapshot bool   // the last message was a snapshot at that index
	match    uint64 // highest index that was acknowledged
	waitFrom uint64 // tick since which an acknowledgement is awaited

	heartbeatAt uint64 // tick of the last heartbeat
}

// state returns the state that raft would show for a follower in the witness's situation.
func (f *feed) state() tracker.StateType {
	switch {
	case !f.started:
		return tracker.StateProbe
	case f.snapshot && f.match < f.sent:
		return tracker.StateSnapshot
	}
	return tracker.StateReplicate
}

// expected returns the index up to which a member should have this leader's log.
func (r *Replica) expected(id cluster.NodeID) uint64 {
	if f := r.witnesses.feeds[id]; f != nil {
		return f.due
	}
	return r.last
}

// withholds reports whether a message from raft is for a witness or a remote member, and must not be sent.
func (r *Replica) withholds(m *raftpb.Message) bool {
	f := r.witnesses.feeds[cluster.NodeID(m.GetTo())]
	if f == nil {
		return r.repeatsHeartbeat(m)
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap:
		return true
	case raftpb.MsgHeartbeat:
		// Each round of reads sends a heartbeat. The data members confirm the reads, unless the witness is needed.
		repeated := f.heartbeatAt == r.tick && !r.degraded.needsWitness
		f.heartbeatAt = r.tick
		return repeated
	}
	return false
}

// noteForWitnesses records that a peer has sent a message, and what it says if the peer is a witness.
// It reports whether raft must not get the message.
func (r *Replica) noteForWitnesses(m *raftpb.Message) (consumed bool) {
	if len(r.witnesses.feeds) == 0 {
		return false
	}
	from := cluster.NodeID(m.GetFrom())
	r.witnesses.heard[from] = r.tick
	f := r.witnesses.feeds[from]
	if f == nil {
		return false
	}
	if commit, ok := decodeWitnessCommit(m); ok {
		f.commit = commit
	}
	current := r.termStart > 0 && m.GetTerm() == r.basic.GetTerm()
	switch typ := m.GetType(); {
	case typ == raftpb.MsgPreVoteResp:
		r.noteLog(m)
	case typ == raftpb.MsgReadIndex:
		f.reading = true
	case !current:
	case typ == raftpb.MsgAppResp && m.GetReject():
		// One lost append causes a rejection of each later one. Sending again once per tick is enough.
		f.started = f.started && (f.snapshot || f.waitFrom == r.tick)
		return true // raft would search the log for the next append
	case typ == raftpb.MsgAppResp && m.GetIndex() > f.match && m.GetIndex() <= r.last:
		f.match, f.waitFrom = m.GetIndex(), r.tick
	case typ == raftpb.MsgHeartbeatResp && f.match < f.sent && r.tick-f.waitFrom > uint64(r.cfg.ElectionTicks/2):
		f.started = false // the last message or its acknowledgement may be lost
	}
	return false
}

// feedWitnesses sends each witness the entries that it may have by now. Only a leader calls it.
func (r *Replica) feedWitnesses() {
	if len(r.witnesses.feeds) == 0 {
		return
	}
	released, commit, o := r.updateReleased(), r.basic.GetCommit(), &r.witnesses.outline
	for _, m := range r.membership.Members {
		f := r.witnesses.feeds[m.ID]
		if f == nil {
			continue
		}
		// Control entries are rare, and the witness needs them: they change the members, the policy or the certificates.
		urgent := f.reading || f.due == 0 || o.count(commit) > o.count(f.due)
		if commit > f.due && (urgent || commit-f.due >= maxBatch || r.tick-f.dueAt >= uint64(batchTimeouts*r.cfg.ElectionTicks)) {
			f.due, f.dueAt = commit, r.tick
		}
		f.reading = false
		if r.isVoter(m.ID) {
			f.due = max(f.due, released)
		}
		if r.heardLately(m.ID) {
			r.sendDue(m, f)
		} else {
			f.started = false
		}
	}
}

// heardLately reports whether a message of the peer has arrived within an election timeout.
func (r *Replica) heardLately(id cluster.NodeID) bool {
	at, ok := r.witnesses.heard[id]
	return ok && r.tick-at <= uint64(r.cfg.ElectionTicks)
}

// sendDue sends a witness the entries up to f.due, or a snapshot if that is cheaper or they are not in the outline.
func (r *Replica) sendDue(to cluster.Member, f *feed) {
	o, restart := &r.witnesses.outline, !f.started
	if restart {
		// Committed entries are equal in all logs, so there is no need to search for the place where the logs agree.
		f.started, f.snapshot, f.sent = true, false, max(f.match, min(f.commit, r.last))
	}
	// When sending starts again, even an empty append is sent. Its acknowledgement tells raft what the witness has.
	probes := restart && f.match < f.sent
	if f.state() == tracker.StateSnapshot || f.sent >= f.due && !probes {
		return
	}
	if restart || f.match == f.sent {
		f.waitFrom = r.tick
	}
	var m *raftpb.Message
	h := header{from: uint64(r.cfg.Self.ID), to: uint64(to.ID), term: r.basic.GetTerm()}
	// A witness whose disk hangs keeps all entries in memory. So measure its lag by what it has acknowledged.
	stored := cmp.Or(f.match, f.sent)
	f.snapshot = f.sent < o.after || stored+maxWitnessLag < r.applied
	if f.snapshot {
		snap, err := r.SnapshotMeta(r.applied)
		if err != nil || r.applied < o.after {
			f.started = false // the log is still being replayed after a restart
			return
		}
		m = witnessSnapshot(h, snap)
		f.sent, f.due = r.applied, max(f.due, r.applied)
	} else {
		last := min(max(f.due, f.sent), f.sent+maxWitnessLag)
		m = appendMessage(h, o.term(f.sent), f.sent, o.entries(f.sent, last), r.basic.GetCommit())
		f.sent = last
	}
	if to.WitnessToken != "" {
		removeKeyring(m, r.membership)
	}
	r.attachSummary(m)
	encodeDegraded(m, r.degraded.status)
	r.sends.raft(m)
}
