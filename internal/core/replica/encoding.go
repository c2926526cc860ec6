package replica

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// This file encodes everything that muster adds to raft's messages. No other file gives these fields a meaning.
// The formats are released, and members of different releases exchange them, so they must not change.
//
// Muster uses these fields, which raft neither writes nor reads in messages of the given type:
//
//	message                     field            content
//	MsgApp, MsgHeartbeat        RejectHint       how the cluster is degraded
//	MsgApp, MsgSnap             Context          the summary of the leader's log
//	MsgHeartbeatResp            Index            the sender's applied index
//	MsgHeartbeatResp            RejectHint       1 if the sender accepts a snapshot that doesn't list it
//	MsgPreVote, vote responses  Context          whether the sender's log may lack acknowledged entries
//	a witness's responses       Commit           the witness's commit index
//	a witness's MsgPreVoteResp  Index, LogTerm   the witness's last entry
//	a witness's MsgPreVoteResp  RejectHint       the checksum of the voters that the witness knows
//	a witness's MsgPreVoteResp  Entries          entries that the candidate may append
//
// TestRaftIgnoresBorrowedFields fails if an upgrade of raft begins to use one of them. Further down are the payloads
// that raft leaves to its user, and the messages that muster builds in raft's place. Package wire defines the Data of
// normal entries.

// While writes are stored on fewer disks than usual, the leader reports this in the RejectHint field of appends and
// heartbeats. The low three bits hold these flags, and the remaining bits hold the number of disks.
const (
	hintLacking = 1 << iota // the receiver may lack acknowledged writes
	hintRefused             // the leader refuses writes
	_                       // unused
	hintCopies
)

// encodeDegraded piggybacks the cluster's degraded status on a MsgApp or MsgHeartbeat. It does nothing for other
// messages, or if d is nil.
func encodeDegraded(m *raftpb.Message, d *cluster.Degraded) {
	if d == nil || m.GetType() != raftpb.MsgApp && m.GetType() != raftpb.MsgHeartbeat {
		return
	}
	hint := uint64(d.Copies) * hintCopies
	if d.Lacks(cluster.NodeID(m.GetTo())) {
		hint |= hintLacking
	}
	if d.Refused {
		hint |= hintRefused
	}
	m.RejectHint = &hint
}

// decodeDegraded extracts the leader's degraded status from an append or heartbeat. d is nil if writes reach the usual
// number of disks. d.Lacking is either empty or holds just m's recipient.
func decodeDegraded(m *raftpb.Message) (d *cluster.Degraded) {
	hint := m.GetRejectHint()
	if hint == 0 {
		return nil
	}
	d = &cluster.Degraded{Copies: int(min(hint/hintCopies, math.MaxInt32)), Refused: hint&hintRefused != 0}
	if hint&hintLacking != 0 {
		d.Lacking = []cluster.NodeID{cluster.NodeID(m.GetTo())}
	}
	return d
}

// encodeLogSummary adds the terms of the leader's log to a MsgApp or a MsgSnap.
func encodeLogSummary(m *raftpb.Message, s wire.LogSummary) { m.Context = s.Encode() }

func hasLogSummary(m *raftpb.Message) bool { return len(m.GetContext()) > 0 }

func decodeLogSummary(m *raftpb.Message) (wire.LogSummary, error) {
	return wire.DecodeLogSummary(m.GetContext())
}

// encodeApplied adds the sender's applied index to a heartbeat response.
func encodeApplied(m *raftpb.Message, applied uint64) { m.Index = new(applied) }

// decodeApplied returns the applied index in a heartbeat response, or 0 if the sender reports none.
func decodeApplied(m *raftpb.Message) uint64 { return m.GetIndex() }

// encodeAcceptsUnlisted sets a flag in a heartbeat response: this member accepts a snapshot taken before it joined the
// cluster.
func encodeAcceptsUnlisted(m *raftpb.Message) { m.RejectHint = new(uint64(1)) }

func decodeAcceptsUnlisted(m *raftpb.Message) bool { return m.GetRejectHint() == 1 }

// voteMark says whether a voter's log may lack entries that the voter has acknowledged.
type voteMark string

const (
	sureVote    voteMark = ""
	tornVote    voteMark = "LogTorn"    // the voter has dropped a last log record that a crash may have left incomplete
	damagedVote voteMark = "LogDamaged" // the end of the voter's log is known to be damaged
)

// encodeVoteMark marks m to warn that the sender's log may be incomplete. The message is a pre-vote request, or a
// granted vote or pre-vote. A vote for another member is sent as a rejection, so that raft
// doesn't count it by itself.
func encodeVoteMark(m *raftpb.Message, mark voteMark) {
	m.Context = []byte(mark)
	if m.GetType() == raftpb.MsgVoteResp && m.GetTo() != m.GetFrom() {
		m.Reject = new(true)
	}
}

func decodeVoteMark(m *raftpb.Message) voteMark {
	if mark := voteMark(m.GetContext()); mark == tornVote || mark == damagedVote {
		return mark
	}
	return sureVote
}

// unwrapVote turns a disguised vote back into a granted one. A voter whose log may be incomplete sends its vote as a
// specially marked rejection; the result keeps the mark. Other messages are returned unchanged.
func unwrapVote(m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgVoteResp || decodeVoteMark(m) == sureVote {
		return m
	}
	return &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: m.Term, Context: m.Context}
}

// encodeWitnessCommit adds a witness's commit index to its response to an append, a heartbeat or a vote request.
func encodeWitnessCommit(m *raftpb.Message, commit uint64) { m.Commit = new(commit) }

func decodeWitnessCommit(m *raftpb.Message) (commit uint64, ok bool) {
	return m.GetCommit(), m.Commit != nil
}

// encodeLogEnd stores the term and index of a witness's last entry, and a checksum of the voter set, in the witness's
// pre-vote response m.
func encodeLogEnd(m *raftpb.Message, term, index, voters uint64) {
	m.LogTerm, m.Index, m.RejectHint = new(term), new(index), new(voters)
}

// decodeLogEnd returns the end of the sender's log, from a pre-vote request or from a witness's response to one.
func decodeLogEnd(m *raftpb.Message) reportedLog {
	return reportedLog{term: m.GetLogTerm(), index: m.GetIndex(), mark: decodeVoteMark(m), voters: m.GetRejectHint()}
}

// encodeVoters returns a checksum of a set of voter IDs. The IDs are random, so simply adding them is good enough.
func encodeVoters(ids []uint64) (sum uint64) {
	for _, id := range ids {
		sum += id
	}
	return sum
}

// encodeOffer attaches log entries for the candidate to m, a witness's pre-vote rejection. offer[0] holds only the
// index and term of the preceding entry.
func encodeOffer(m *raftpb.Message, offer []*raftpb.Entry) { m.Entries = offer }

// decodeOffer returns the entries that encodeOffer has put into m, or nil if m offers no entry.
func decodeOffer(m *raftpb.Message) []*raftpb.Entry {
	if m.GetType() != raftpb.MsgPreVoteResp || len(m.GetEntries()) < 2 {
		return nil
	}
	return m.GetEntries()
}

// The next three functions read a Context that raft itself writes, in a format that raft doesn't export.

// isTransferVote reports whether the vote request m results from a transfer of leadership.
func isTransferVote(m *raftpb.Message) bool { return string(m.GetContext()) == "CampaignTransfer" }

// ConfirmsReads reports whether m, a heartbeat or its response, takes part in confirming ReadIndex requests.
func ConfirmsReads(m *raftpb.Message) bool { return len(m.GetContext()) > 0 }

// validHeartbeatContext reports whether raft could have written the Context of a heartbeat response. Raft panics if
// the Context is too short.
func validHeartbeatContext(m *raftpb.Message) bool {
	return !ConfirmsReads(m) || len(m.GetContext()) == 8
}

// A ReadIndex request's context is a sequence of big-endian uint64 values. Its length distinguishes a read from a lag
// probe. The leader echoes the context unchanged.
const (
	readRequestLen = 16 // the request's number and the sender's term
	lagProbeLen    = 24 // the sender's ID, its Config.FirstSeq, and the time of the request in nanoseconds
)

func encodeNumbers(numbers ...uint64) []byte {
	b := make([]byte, 0, 8*len(numbers))
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// readContext returns the context of a MsgReadIndex, or nil if the message is malformed.
func readContext(m *raftpb.Message) []byte {
	if len(m.GetEntries()) != 1 {
		return nil
	}
	return m.GetEntries()[0].GetData()
}

// encodeReadRequest returns the ReadIndex context for a batch of linearizable reads.
func encodeReadRequest(number, term uint64) []byte { return encodeNumbers(number, term) }

func decodeReadRequest(ctx []byte) (number, term uint64, ok bool) {
	if len(ctx) != readRequestLen {
		return 0, 0, false
	}
	return binary.BigEndian.Uint64(ctx), binary.BigEndian.Uint64(ctx[8:]), true
}

// encodeLagProbe returns the ReadIndex context with which a member measures its lag. id and firstSeq identify the
// process, because the time is meaningful only on that process's clock.
func encodeLagProbe(id cluster.NodeID, firstSeq uint64, now time.Duration) []byte {
	return encodeNumbers(uint64(id), firstSeq, uint64(now))
}

// decodeLagProbe returns the start time that encodeLagProbe stored in ctx. ok is false unless ctx is a lag probe with
// the given id and firstSeq.
func decodeLagProbe(ctx []byte, id cluster.NodeID, firstSeq uint64) (began time.Duration, ok bool) {
	if len(ctx) != lagProbeLen || binary.BigEndian.Uint64(ctx) != uint64(id) || binary.BigEndian.Uint64(ctx[8:]) != firstSeq {
		return 0, false
	}
	return time.Duration(binary.BigEndian.Uint64(ctx[16:])), true
}

// EncodeMembership encodes m for the Data field of a Raft snapshot.
func EncodeMembership(m replicated.Membership) []byte {
	b, err := json.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("replica: encode membership: %v", err)) // plain data: cannot fail
	}
	return b
}

func decodeMembership(s *raftpb.Snapshot) (m replicated.Membership, err error) {
	if s.GetMetadata().GetIndex() > 0 {
		err = json.Unmarshal(s.GetData(), &m)
	}
	return m, err
}

// encodeConfChange returns the log entry for raft's configuration change cc, with the membership change c as its
// Context.
func encodeConfChange(cc *raftpb.ConfChangeV2, c wire.Change) *raftpb.Entry {
	cc.Context = wire.EncodeChange(c)
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		panic(fmt.Sprintf("replica: encode change: %v", err)) // plain data: cannot fail
	}
	return &raftpb.Entry{Type: typ.Enum(), Data: data}
}

// decodeConfChange is the inverse of encodeConfChange. c is zero for the entry that leaves a joint configuration: the
// membership changed when that configuration was entered.
func decodeConfChange(e *raftpb.Entry) (cc *raftpb.ConfChangeV2, c wire.Change, err error) {
	cc = &raftpb.ConfChangeV2{}
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		return nil, c, fmt.Errorf("configuration change: %w", err)
	}
	if !cc.LeaveJoint() {
		c, err = wire.DecodeChange(cc.GetContext())
	}
	return cc, c, err
}

// header holds the sender, receiver and term of a Raft message that muster builds itself.
type header struct{ from, to, term uint64 }

func (h header) message(typ raftpb.MessageType) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: new(h.from), To: new(h.to), Term: new(h.term)}
}

// stepDownMessage returns a local message that forces member id to step down from the given term. Package raft has no
// method for this, but it becomes a follower when it sees a vote response from a later term.
func stepDownMessage(id, term uint64) *raftpb.Message {
	return header{id, id, term + 1}.message(raftpb.MsgVoteResp)
}

// timeoutNowMessage returns the message that tells the target of a leadership transfer to start its election.
func timeoutNowMessage(h header) *raftpb.Message { return h.message(raftpb.MsgTimeoutNow) }

// readIndexResponse builds the leader's response to a MsgReadIndex, using the term and commit index in hs.
func readIndexResponse(request *raftpb.Message, hs *raftpb.HardState) *raftpb.Message {
	return &raftpb.Message{
		Type: raftpb.MsgReadIndexResp.Enum(), From: request.To, To: request.From,
		Term: hs.Term, Index: hs.Commit, Entries: request.GetEntries(),
	}
}

// isAck reports whether m acknowledges the entries up to its Index.
func isAck(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgAppResp && !m.GetReject() }

// partialAck returns a copy of the acknowledgement m that covers only the entries up to index.
func partialAck(m *raftpb.Message, index uint64) *raftpb.Message {
	return &raftpb.Message{Type: m.Type, From: m.From, To: m.To, Term: m.Term, Index: new(index)}
}

// delayedAck returns an acknowledgement of the entries up to index. If a leader has held back part of an
// acknowledgement with partialAck, it later passes this message to raft to deliver the rest.
func delayedAck(h header, index uint64) *raftpb.Message {
	m := h.message(raftpb.MsgAppResp)
	m.Index = new(index)
	return m
}

// appendMessage returns a MsgApp with the entries that follow the entry at prevIndex. A leader sends it to a witness,
// and a candidate passes it to its own raft to append the entries that a witness has offered.
func appendMessage(h header, prevTerm, prevIndex uint64, entries []*raftpb.Entry, commit uint64) *raftpb.Message {
	m := h.message(raftpb.MsgApp)
	m.LogTerm, m.Index, m.Entries, m.Commit = new(prevTerm), new(prevIndex), entries, new(commit)
	return m
}

// witnessSnapshot returns a MsgSnap for a witness. Unlike other snapshots, s comes without the state machine's data.
func witnessSnapshot(h header, s *raftpb.Snapshot) *raftpb.Message {
	m := h.message(raftpb.MsgSnap)
	m.Snapshot = s
	return m
}

// witnessEntry returns the empty entry that a witness gets in place of an entry with commands.
func witnessEntry(index uint64, term *uint64) *raftpb.Entry {
	return &raftpb.Entry{Index: new(index), Term: term}
}

// removeKeyring strips the keyring (cluster tokens and CAs) from an append or snapshot bound for a witness. It keeps
// the keyring's version, so that the witness accepts and rejects the same changes as other members. For a snapshot, the
// caller must pass the snapshot's membership.
func removeKeyring(m *raftpb.Message, all replicated.Membership) {
	if m.Snapshot != nil {
		all.Keyring = ""
		m.Snapshot.Data = EncodeMembership(all)
	}
	for i, e := range m.Entries {
		if e.GetType() != raftpb.EntryNormal || !isControl(e) {
			continue
		}
		if c, err := wire.DecodeUpdate(e.GetData()); err == nil && c.Keyring != nil {
			c.Keyring.Sealed = ""
			m.Entries[i] = &raftpb.Entry{Index: e.Index, Term: e.Term, Data: wire.EncodeUpdate(c)}
		}
	}
}

// withReceiver adds the receiver of a MsgSnap to the snapshot's learners if it is not listed, because raft would ignore
// the snapshot. That changes no quorum, and a committed entry after the snapshot adds the same learner.
func withReceiver(m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgSnap || m.GetSnapshot().GetMetadata().GetConfState() == nil || listsReceiver(m) {
		return m
	}
	m = proto.CloneOf(m)
	conf := m.GetSnapshot().GetMetadata().GetConfState()
	conf.Learners = append(conf.Learners, m.GetTo())
	return m
}
