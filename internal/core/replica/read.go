package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// reads tracks pending linearizable reads (Raft thesis, section 6.4). Waiting reads are batched into one request for
// the leader's commit index, and complete once this member has applied that index. Only one batch is in flight at a
// time.
type reads struct {
	*shared
	workers *workers

	next      uint64   // number of the next request to the leader
	waiting   []uint64 // tokens
	batch     []uint64 // tokens of the batch that was sent
	first     uint64   // first request for that batch; the response to any later one counts too
	sent      uint64   // tick of the last request
	resend    bool     // the leader has changed or didn't respond
	term      uint64   // term of the last applied entry
	confirmed []confirmedReads

	ahead          map[uint64]bool // the tokens in waiting and batch that ReadAhead has added
	confirmedAhead []ReadDone      // reads of ReadAhead that wait until their read index is committed here
}

// confirmedReads is a batch of reads that has received its read index from the leader, and
// waits until this member has applied that index.
type confirmedReads struct {
	index  uint64
	tokens []uint64
}

// Read starts a linearizable read, identified by a caller-chosen token. The token appears in Effects.Reads when the
// read may proceed.
func (r *Replica) Read(token uint64) { r.reads.waiting = append(r.reads.waiting, token) }

// ReadAhead is like Read, but doesn't wait for the applier. The read is done when all entries up to the read index
// have been passed to the log writer. The Index of its [ReadDone] is the read index.
func (r *Replica) ReadAhead(token uint64) { r.reads.addAhead(token) }

func (q *reads) addAhead(token uint64) {
	if q.ahead == nil {
		q.ahead = map[uint64]bool{}
	}
	q.ahead[token] = true
	q.waiting = append(q.waiting, token)
}

// CancelRead removes a read whose caller no longer waits.
func (r *Replica) CancelRead(token uint64) { r.reads.cancel(token) }

func (q *reads) cancel(token uint64) {
	delete(q.ahead, token)
	if i := slices.Index(q.batch, token); i >= 0 {
		q.batch = removeRange(q.batch, i, i+1)
	} else if i := slices.Index(q.waiting, token); i >= 0 {
		q.waiting = removeRange(q.waiting, i, i+1)
	}
}

// ConfirmedReads calls f for each read that has received a read index which this member
// has not applied yet.
func (r *Replica) ConfirmedReads(f func(token, index uint64)) {
	for _, c := range r.reads.confirmed {
		for _, token := range c.tokens {
			f(token, c.index)
		}
	}
}

// issue sends a ReadIndex request for the next batch of reads, or resends the
// request for the current batch if a retry is due.
func (q *reads) issue() {
	again := len(q.batch) > 0
	if again && !q.resend || !again && len(q.waiting) == 0 || !q.canReadIndex() {
		return
	}
	// A read must not join a batch that was already sent: the read index might be from before the read began, and
	// miss a write that had completed by then. Resending is safe, because any later index is recent enough.
	if !again {
		q.batch, q.waiting = q.waiting, nil
		q.first = q.next
	}
	q.resend, q.sent = false, q.tick
	// Include this member's current term. It proves to the leader that this member was still in that term after the
	// reads began, which can save a round of heartbeats; see reads.confirm.
	q.raft.ReadIndex(encodeReadRequest(q.next, q.raft.BasicStatus().GetTerm()))
	q.next++
}

// confirm responds to a follower's MsgReadIndex without a round of heartbeats, if
// the follower and this leader form a quorum. It reports whether it has responded. The
// caller must have checked [shared.leads], so that the commit index is up to date.
//
// The heartbeats prove that a quorum was still in the leader's term after the reads
// began. The request proves the same for its sender, because it contains the sender's term.
func (q *reads) confirm(m *raftpb.Message) bool {
	voters := q.conf.GetVoters()
	// The leader and the sender form a quorum only if both are voters, there are at most three voters, and the
	// configuration is not joint.
	if len(voters) > 3 || q.joint() || !slices.Contains(voters, m.GetFrom()) || !slices.Contains(voters, m.GetTo()) {
		return false
	}
	_, senderTerm, ok := decodeReadRequest(readContext(m))
	if !ok {
		return false
	}
	now := q.raft.BasicStatus() // q.basic is updated only in Effects, and may be stale
	// No new leader can be elected without the sender's vote or this member's. If both are still in this term, then no
	// newer leader existed when the reads began, and this member's commit index is current.
	if now.RaftState != raft.StateLeader || now.GetTerm() != q.basic.GetTerm() || senderTerm != now.GetTerm() {
		return false
	}
	q.sends.raft(readIndexResponse(m, now.HardState))
	return true
}

// retry schedules an unanswered ReadIndex request to be sent again, because
// messages may be lost.
func (q *reads) retry() {
	if len(q.batch) > 0 && q.tick-q.sent >= uint64(2*q.cfg.HeartbeatTicks) {
		q.resend = true
	}
}

// noteApplied records the term of the last applied entry. A new leader drops ReadIndex
// requests until it has committed an entry of its term, so the request is sent again as
// soon as such an entry is applied.
func (q *reads) noteApplied(term uint64) {
	if term > q.term {
		q.term, q.resend = term, true
	}
}

func (q *reads) handleReadState(s raft.ReadState) {
	// Ignore a response to an earlier batch of reads, because its read index may miss writes that the current batch
	// must see. Request numbers keep rising across restarts, so responses from before a restart are ignored too.
	if number, _, ok := decodeReadRequest(s.RequestCtx); !ok || len(q.batch) == 0 || number < q.first {
		return // a second response for an earlier batch
	}
	q.batch = slices.DeleteFunc(q.batch, func(token uint64) bool {
		if !q.ahead[token] {
			return false
		}
		delete(q.ahead, token)
		q.confirmedAhead = append(q.confirmedAhead, ReadDone{Token: token, Index: s.Index})
		return true
	})
	if len(q.batch) > 0 {
		q.confirmed = append(q.confirmed, confirmedReads{s.Index, q.batch})
	}
	q.batch = nil
}

func (q *reads) release() {
	q.confirmedAhead = slices.DeleteFunc(q.confirmedAhead, func(d ReadDone) bool {
		// Wait until the read index is committed here, so that this member's entries match the leader's. If some of
		// them came in a snapshot, also wait until the snapshot is installed.
		if d.Index > q.basic.GetCommit() || q.workers.installsSnapshot() {
			return false
		}
		q.out.Reads = append(q.out.Reads, d)
		return true
	})
	q.confirmed = slices.DeleteFunc(q.confirmed, func(c confirmedReads) bool {
		// Wait until the read index is applied, and not only committed, because the read is served by the state
		// machine.
		if c.index > q.applied {
			return false
		}
		for _, t := range c.tokens {
			q.out.Reads = append(q.out.Reads, ReadDone{Token: t, Index: q.applied})
		}
		return true
	})
}
