package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// Raft keeps a committed entry because each election includes a voter that has the entry, and that voter
// refuses a candidate without it. A member that has dropped the end of its log may have been that voter: it
// can't tell a write that a crash interrupted from one that was acknowledged and then damaged (Alagappan et
// al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). Such a member is in doubt.
//
// The member's term and vote are stored twice, so it never votes twice in a term, and never follows a leader that it
// has deposed. Only entries may be missing, and none of them has a later term than the member. That gives the limit
// of the doubt: the last entry that the log can have had. The member's vote is sure if the candidate's log has
// reached that limit. Otherwise it is marked as doubtful, even if the member votes for itself.
//
// A candidate passes doubtful votes to raft only if one of two rules holds. In a joint configuration, each half must
// meet one of them.
//
//  1. The voters that have granted a sure vote include a member of every quorum. One of them then has
//     each committed entry, and has compared its log with the candidate's.
//  2. All voters have granted their votes, and fewer than a quorum are known to be damaged. The candidate
//     then has each committed entry of which any voter has a copy. So a cluster recovers from a power
//     failure that has torn the last record of every member. An entry is lost only if all its copies
//     are destroyed, and at least one of them in a way that looks exactly like an incomplete write.
//
// Pre-votes follow the same rules, so that elections that can't succeed don't raise the term. A doubtful
// vote is sent as a rejection with a mark, so raft doesn't count it by itself.

// Doubt says that the log may lack entries that this member has acknowledged. The zero value means that
// the log is complete. Package raftlog documents the fields.
type Doubt struct {
	Term, Index uint64
	Damaged     bool
}

func (d Doubt) mark() voteMark {
	switch {
	case d == Doubt{}:
		return sureVote
	case d.Damaged:
		return damagedVote
	}
	return tornVote
}

// doubts tracks logs that have lost their tail, and so may be missing acknowledged entries. It covers this member's log
// and the logs of the members that vote for this one.
type doubts struct {
	*shared

	own     Doubt
	covered map[uint64]uint64 // by candidate: the term of its last request, if its log had reached the limit
	nextAsk uint64            // tick at which doubts.watch may ask for an entry again
	ending  bool              // the log writer was told to end the doubt

	// grants holds the votes or pre-votes that this member has got in its latest campaign, by voter.
	grants map[uint64]*raftpb.Message
	// logs holds the last term and index of each member's log, from its latest pre-vote message. It is for diagnostics.
	logs map[cluster.NodeID]reportedLog
}

// reportedLog is the term and the index of a member's last log entry, as that member has reported them.
type reportedLog struct {
	term, index uint64
	mark        voteMark
	voters      uint64 // only from a witness; see votersChecksum
	tick        uint64 // of the report
}

// SetDoubt tells the replica that its log may be missing acknowledged entries. If that is the case at startup, call
// SetDoubt after New. Call it with the zero value once the log is durably marked as complete.
func (r *Replica) SetDoubt(d Doubt) { r.doubts.own, r.doubts.covered = d, map[uint64]uint64{} }

// InDoubt reports whether this member's log may lack entries that it has acknowledged.
func (r *Replica) InDoubt() bool { return r.doubts.inDoubt() }

func (d *doubts) inDoubt() bool { return d.own != Doubt{} }

// DoubtRequestPrefix returns the prefix of the request IDs that member id uses to check that its log is complete; see
// doubts.watch.
func DoubtRequestPrefix(id cluster.NodeID) string { return "doubt-" + id.String() + "-" }

// watch runs on each tick while this member's log may be missing acknowledged entries (see [Doubt]), and detects when
// the leader has resent them all. After a leader change, any entry from the new term proves the same.
//
// Reaching the commit index is not enough, because the leader may still be counting an old acknowledgement of a later
// entry. So this member asks the leader to append a new entry, which must follow everything acknowledged before the
// restart. Once that entry is applied, the log is complete.
func (d *doubts) watch() {
	if !d.inDoubt() || d.ending {
		return
	}
	// Make the request ID unique to this process by including FirstSeq, which differs after each restart. An entry that
	// was requested before the restart would not prove that the log is complete now.
	request := fmt.Sprint(DoubtRequestPrefix(d.cfg.Self.ID), d.cfg.FirstSeq)
	if _, applied := d.membership.Outcome(request); applied {
		d.ending = true
		// Record on disk that the log again has every entry that this member has acknowledged. Until that write is
		// synced, this member's votes still warn candidates that its log may be incomplete.
		d.out.Append = append(d.out.Append, Append{Sync: true, EndDoubt: true})
		return
	}
	if self, ok := d.membership.Member(d.cfg.Self.ID); ok && d.basic.Lead != raft.None && d.tick >= d.nextAsk {
		d.nextAsk = d.tick + uint64(d.cfg.ElectionTicks)
		// To make the leader append a new entry, request a membership update of this member that changes nothing.
		d.out.OwnChanges = append(d.out.OwnChanges, wire.Change{
			Request: request,
			Steps:   []wire.Step{{Op: wire.OpUpdate, Member: d.membership.Renewal(self, d.cfg.Self)}},
			Why:     "the member checks that its log is complete",
		})
	}
}

// markVote adds a warning flag to the outgoing message m if this member may have lost acknowledged entries. It flags
// only pre-vote requests, and votes granted to a candidate that may also lack those entries.
func (d *doubts) markVote(m *raftpb.Message) {
	typ, self := m.GetType(), m.GetTo() == uint64(d.cfg.Self.ID)
	grants := (typ == raftpb.MsgVoteResp || typ == raftpb.MsgPreVoteResp) && !m.GetReject()
	if grants && self && typ == raftpb.MsgPreVoteResp {
		d.grants = nil // a new campaign begins
	}
	if !d.inDoubt() || typ != raftpb.MsgPreVote && (!grants || d.covered[m.GetTo()] == m.GetTerm()) {
		return
	}
	// Flag even this member's vote for itself as coming from a possibly incomplete log. Suppose that A and B committed
	// an entry without C, and A then lost it. If A counted its own vote, A and C could elect A, which would overwrite
	// the entry on B.
	encodeVoteMark(m, d.own.mark())
}

// stepRaft passes m to raft. If m is the vote of a member whose log may lack acknowledged entries, it is held back
// until it is safe to count.
func (r *Replica) stepRaft(m *raftpb.Message) {
	switch typ := m.GetType(); {
	case typ == raftpb.MsgVote || typ == raftpb.MsgPreVote:
		r.doubts.noteVoteRequest(m)
	case (typ == raftpb.MsgVoteResp || typ == raftpb.MsgPreVoteResp) && !m.GetReject():
		// Ignore votes until this member has applied the latest recovery from a lost quorum. Until then it uses the old
		// set of voters. Other members that are also catching up may form a quorum of that set, and could elect a
		// second leader.
		if r.membership.Generation >= r.cfg.Generation {
			r.doubts.countGrant(m)
		}
		return
	}
	// An error means that the message no longer matters: it comes from a node that is not
	// a member, or responds to a request of an earlier term.
	_ = r.raft.Step(r.copies.count(m))
}

func (d *doubts) noteVoteRequest(m *raftpb.Message) {
	if d.inDoubt() {
		delete(d.covered, m.GetFrom())
		// This member may have lost the tail of its log, so compare the candidate's log with the longest log this
		// member could have had. If the candidate is at least as up to date, the loss makes no difference, and the vote
		// counts as usual.
		if cmp.Or(cmp.Compare(m.GetLogTerm(), d.own.Term), cmp.Compare(m.GetIndex(), d.own.Index)) >= 0 {
			d.covered[m.GetFrom()] = m.GetTerm()
		}
	}
	if m.GetType() == raftpb.MsgPreVote {
		d.noteLog(m)
	}
}

// noteLog records the end of a member's log, from its pre-vote request or, for a witness, from its response to one.
func (d *doubts) noteLog(m *raftpb.Message) {
	from := cluster.NodeID(m.GetFrom())
	if _, ok := d.membership.Member(from); !ok {
		return
	}
	if d.logs == nil {
		d.logs = map[cluster.NodeID]reportedLog{}
	}
	end := decodeLogEnd(m)
	end.tick = d.tick
	d.logs[from] = end
}

// ownLog returns the end of this member's log.
func (d *doubts) ownLog() reportedLog {
	lastTerm, _ := d.storage.Term(d.storage.log.LastIndex()) // the last entry always has a term
	return reportedLog{term: lastTerm, index: d.last, mark: d.own.mark(), tick: d.tick}
}

// logOf returns where a member's log ends. It ignores reports that are stale or predate the loss of the leader.
func (d *doubts) logOf(id cluster.NodeID) (_ reportedLog, ok bool) {
	if id == d.cfg.Self.ID {
		return d.ownLog(), true
	}
	l, ok := d.logs[id]
	if !ok || l.tick < d.leaderSince || d.tick-l.tick > uint64(ballotTimeouts*d.cfg.ElectionTicks) {
		return reportedLog{}, false
	}
	return l, true
}

// countGrant passes a vote or a pre-vote for this member to raft. If the voter's log may lack acknowledged entries, the
// vote is held back until enough others have arrived to make it safe.
func (d *doubts) countGrant(m *raftpb.Message) {
	now := d.raft.BasicStatus()
	current := func(m *raftpb.Message) bool {
		if m.GetType() == raftpb.MsgPreVoteResp {
			return now.RaftState == raft.StatePreCandidate && m.GetTerm() == now.GetTerm()+1
		}
		return now.RaftState == raft.StateCandidate && m.GetTerm() == now.GetTerm()
	}
	if decodeVoteMark(m) == sureVote {
		_ = d.raft.Step(m) // see stepRaft
	}
	if !current(m) {
		return
	}
	// Forget the votes of earlier terms and phases of the election. The logs may have changed since.
	maps.DeleteFunc(d.grants, func(_ uint64, g *raftpb.Message) bool { return !current(g) })
	if d.grants == nil {
		d.grants = map[uint64]*raftpb.Message{}
	}
	d.grants[m.GetFrom()] = m
	// Hold back the votes of members with incomplete logs until it is safe to count them in both halves of a joint
	// configuration. Once raft has counted a vote, it can't be withdrawn.
	if !d.mayCountDoubtful(d.conf.GetVoters()) || !d.mayCountDoubtful(d.conf.GetVotersOutgoing()) {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(d.grants)) { // order-free: sorted
		if g := d.grants[id]; decodeVoteMark(g) != sureVote {
			_ = d.raft.Step(g) // raft ignores a vote that it has counted before
		}
	}
}

// mayCountDoubtful reports whether this candidate may count the votes of members whose logs may lack acknowledged
// entries. voters is one half of a joint configuration, or all voters. The top of this file explains the two rules.
func (d *doubts) mayCountDoubtful(voters []uint64) bool {
	count := map[voteMark]int{}
	for _, id := range voters {
		if g := d.grants[id]; g != nil {
			count[decodeVoteMark(g)]++
		}
	}
	quorum := len(voters)/2 + 1
	overlap := quorum // how many of these voters have each committed entry
	if len(d.confs) > 0 {
		// With an unapplied configuration change in the log, entries may have been committed by a quorum of the new
		// voters. All we know is that this quorum intersects every current quorum, so it includes at least this many
		// current voters.
		overlap = len(voters) - quorum + 1
	}
	all := count[sureVote]+count[tornVote]+count[damagedVote] == len(voters)
	// Apply the two rules from the top of this file; overlap is the minimum number of copies of a committed entry. Rule
	// 1: so many votes are sure that one must come from a voter with a copy. Rule 2: everyone has voted, and too few
	// logs are damaged for all copies to be gone. If neither holds, the entry may be lost, and only an operator may
	// take that risk.
	return len(voters) == 0 || count[sureVote] > len(voters)-overlap || all && count[damagedVote] < overlap
}

// doubtReportTimeouts is the number of election timeouts without a leader after which [Replica.Why] reports the
// members whose logs may lack acknowledged entries.
const doubtReportTimeouts = 3

// why diagnoses a stuck election in which a quorum of voters is up, but too many of their logs may be missing
// acknowledged entries. Otherwise it returns nil.
func (d *doubts) why() []event.Reason {
	voters := d.membership.Voters()
	if d.basic.Lead != raft.None || !d.longLeaderless() && len(voters) > 1 {
		return nil
	}
	var doubtful, silent []string
	for _, id := range voters {
		m, _ := d.membership.Member(id)
		l, ok := d.logOf(id)
		if !ok {
			silent = append(silent, m.Name)
			continue
		}
		if l.mark != sureVote {
			doubtful = append(doubtful, m.Name)
		}
	}
	slices.Sort(doubtful)
	slices.Sort(silent)
	heard, quorum := len(voters)-len(silent), len(voters)/2+1
	switch {
	case heard < quorum || heard-len(doubtful) >= quorum:
		return nil
	case len(silent) > 0:
		return []event.Reason{diagnose.LogInDoubt(silent, doubtful, d.membership.Cluster)}
	case len(voters) > 1:
		return []event.Reason{diagnose.LogInDoubtAll(doubtful, d.membership.Cluster)}
	case d.own.mark() == damagedVote:
		return []event.Reason{diagnose.LogInDoubtAlone(d.last, d.membership.Cluster)}
	}
	return nil
}
