package replica

import (
	"cmp"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
)

// A leader drops the appends and snapshots that raft generates for a witness, and sends its own, stripped of commands.
// This is safe: they describe only the leader's log, and Raft lets a leader send any part of its log at any time. The
// raft library still validates them on the witness, and counts the acknowledgements.
//
// While the data members form a quorum, a witness gets only committed entries, in infrequent batches. So its
// acknowledgements commit nothing, and it is never ahead of that quorum.

const (
	// batchTimeouts is how long a leader batches committed entries before sending them to a witness, in election
	// timeouts.
	batchTimeouts = 10
	// maxBatch is the number of collected entries at which a leader sends them to a witness without further delay.
	maxBatch = 8192
	// maxWitnessLag is the number of entries by which a witness may lag before it gets a snapshot instead.
	maxWitnessLag = 4 * maxBatch
)

// feed tracks what the leader has sent to one witness in the current term.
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

// state returns the replication state of the witness in raft's terms: probe, snapshot or replicate.
func (f *feed) state() tracker.StateType {
	switch {
	case !f.started:
		return tracker.StateProbe
	case f.snapshot && f.match < f.sent:
		return tracker.StateSnapshot
	}
	return tracker.StateReplicate
}

// expected returns the last log index that this leader expects the given member to have.
func (ws *witnesses) expected(id cluster.NodeID) uint64 {
	if f := ws.feeds[id]; f != nil {
		return f.due
	}
	return ws.last
}

// withholds reports whether m is a message from raft to a witness that must be dropped: an append, a snapshot, or a
// redundant heartbeat. witnessNeeded says whether a quorum needs the witness.
func (ws *witnesses) withholds(m *raftpb.Message, witnessNeeded bool) bool {
	f := ws.feeds[cluster.NodeID(m.GetTo())]
	if f == nil {
		return false
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap:
		return true
	case raftpb.MsgHeartbeat:
		// Send the witness only one heartbeat per tick. Extra heartbeats for reads go out only if the witness is needed
		// to confirm them.
		repeated := f.heartbeatAt == ws.tick && !witnessNeeded
		f.heartbeatAt = ws.tick
		return repeated
	}
	return false
}

// note records when a peer was last heard from and, for a witness, updates its replication state from m. It returns
// true if m is fully handled and raft must not get it.
func (ws *witnesses) note(m *raftpb.Message) (consumed bool) {
	if len(ws.feeds) == 0 {
		return false
	}
	from := cluster.NodeID(m.GetFrom())
	ws.heard[from] = ws.tick
	f := ws.feeds[from]
	if f == nil {
		return false
	}
	if commit, ok := decodeWitnessCommit(m); ok {
		f.commit = commit
	}
	current := ws.termStart > 0 && m.GetTerm() == ws.basic.GetTerm()
	switch typ := m.GetType(); {
	case typ == raftpb.MsgReadIndex:
		f.reading = true
	case !current:
	case typ == raftpb.MsgAppResp && m.GetReject():
		// The witness has rejected an append, so resend the entries, but at most once per tick. After one lost append
		// the witness rejects all that follow, and each rejection would otherwise cause a resend.
		f.started = f.started && (f.snapshot || f.waitFrom == ws.tick)
		return true // raft would search the log for the next append
	case typ == raftpb.MsgAppResp && m.GetIndex() > f.match && m.GetIndex() <= ws.last:
		f.match, f.waitFrom = m.GetIndex(), ws.tick
	case typ == raftpb.MsgHeartbeatResp && f.match < f.sent && ws.tick-f.waitFrom > uint64(ws.cfg.ElectionTicks/2):
		f.started = false // the last message or its acknowledgement may be lost
	}
	return false
}

// feed sends each witness its due entries, with the commands stripped. Only the leader calls it. Uncommitted entries
// are sent only up to the released index. status is non-nil if writes are reaching fewer disks than usual.
func (ws *witnesses) feed(released uint64, status *cluster.Degraded) {
	commit, o := ws.basic.GetCommit(), &ws.outline
	for _, m := range ws.membership.Members {
		f := ws.feeds[m.ID]
		if f == nil {
			continue
		}
		// Send membership, policy and certificate changes immediately. They are rare, and the witness needs them.
		urgent := f.reading || f.due == 0 || o.count(commit) > o.count(f.due)
		if commit > f.due &&
			(urgent || commit-f.due >= maxBatch || ws.tick-f.dueAt >= uint64(batchTimeouts*ws.cfg.ElectionTicks)) {
			f.due, f.dueAt = commit, ws.tick
		}
		f.reading = false
		if ws.isVoter(m.ID) {
			f.due = max(f.due, released)
		}
		if ws.heardLately(m.ID) {
			ws.sendDue(m, f, status)
		} else {
			f.started = false
		}
	}
}

// heardLately reports whether a message of the peer has arrived within an election timeout.
func (ws *witnesses) heardLately(id cluster.NodeID) bool {
	at, ok := ws.heard[id]
	return ok && ws.tick-at <= uint64(ws.cfg.ElectionTicks)
}

// sendDue sends a witness the entries up to f.due, or a snapshot if that is cheaper or they are no longer in memory.
func (ws *witnesses) sendDue(to cluster.Member, f *feed, status *cluster.Degraded) {
	o, restart := &ws.outline, !f.started
	if restart {
		// Resume after the witness's commit index or last acknowledged entry, whichever is higher. Its log is known to
		// match the leader's up to there, so there is no need to search for a common entry.
		f.started, f.snapshot, f.sent = true, false, max(f.match, min(f.commit, ws.last))
	}
	// When replication restarts, send an append even if it is empty. The response tells raft where the witness's log
	// ends.
	probes := restart && f.match < f.sent
	if f.state() == tracker.StateSnapshot || f.sent >= f.due && !probes {
		return
	}
	if restart || f.match == f.sent {
		f.waitFrom = ws.tick
	}
	var m *raftpb.Message
	h := header{from: uint64(ws.cfg.Self.ID), to: uint64(to.ID), term: ws.basic.GetTerm()}
	// Measure the witness's lag by the entries that it has acknowledged, not by those sent. Otherwise a witness whose
	// disk hangs would keep receiving entries, which would pile up in its memory.
	stored := cmp.Or(f.match, f.sent)
	f.snapshot = f.sent < o.after || stored+maxWitnessLag < ws.applied
	if f.snapshot {
		snap, err := ws.snapshotMeta(ws.applied)
		if err != nil || ws.applied < o.after {
			f.started = false // the log is still being replayed after a restart
			return
		}
		m = witnessSnapshot(h, snap)
		f.sent, f.due = ws.applied, max(f.due, ws.applied)
	} else {
		last := min(max(f.due, f.sent), f.sent+maxWitnessLag)
		m = appendMessage(h, o.term(f.sent), f.sent, o.entries(f.sent, last), ws.basic.GetCommit())
		f.sent = last
	}
	if to.WitnessToken != "" {
		removeKeyring(m, ws.membership)
	}
	ws.terms.attachSummary(m)
	encodeDegraded(m, status)
	ws.sends.raft(m)
}
