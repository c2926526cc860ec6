package replica

import (
	"encoding/hex"
	"reflect"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// The bytes in this file are released formats. If a test fails, fix the code and leave the bytes as they are.

var emptyEntries = []*raftpb.Entry{witnessEntry(7, new(uint64(3))), witnessEntry(8, new(uint64(3)))}

func wantBytes(t *testing.T, name string, got []byte, want string) {
	t.Helper()
	if hex.EncodeToString(got) != strings.ReplaceAll(want, " ", "") {
		t.Errorf("%s: got %x, want %s", name, got, want)
	}
}

func wantMessage(t *testing.T, name string, m proto.Message, want string) {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	wantBytes(t, name, b, want)
}

func TestBorrowedFieldsKeepTheirBytes(t *testing.T) {
	lacking := &cluster.Degraded{Copies: 1, Lacking: []cluster.NodeID{2}}
	refused := &cluster.Degraded{Copies: 2, Refused: true}
	degraded := func(m *raftpb.Message) any { return decodeDegraded(m) }
	summary := wire.LogSummary{Commit: 7, Spans: []wire.TermSpan{{First: 1, Last: 8, Term: 3, Leader: 9}}}
	for _, c := range []struct {
		name   string
		typ    raftpb.MessageType
		bytes  string
		encode func(*raftpb.Message)
		decode func(*raftpb.Message) any
		want   any
	}{
		{
			"degraded append", raftpb.MsgApp, "0803 1002 1801 2003 5809",
			func(m *raftpb.Message) { encodeDegraded(m, lacking) },
			degraded, lacking,
		},
		{
			"refused writes", raftpb.MsgHeartbeat, "0808 1002 1801 2003 5812",
			func(m *raftpb.Message) { encodeDegraded(m, refused) },
			degraded, refused,
		},
		{
			"log summary", raftpb.MsgApp, "0803 1002 1801 2003 62050701080309",
			func(m *raftpb.Message) { encodeLogSummary(m, summary) },
			func(m *raftpb.Message) any { s, _ := decodeLogSummary(m); return s }, summary,
		},
		{
			"applied index", raftpb.MsgHeartbeatResp, "0809 1002 1801 2003 3007",
			func(m *raftpb.Message) { encodeApplied(m, 7) },
			func(m *raftpb.Message) any { return decodeApplied(m) }, uint64(7),
		},
		{
			"accepts an older snapshot", raftpb.MsgHeartbeatResp, "0809 1002 1801 2003 5801",
			func(m *raftpb.Message) { encodeAcceptsUnlisted(m) },
			func(m *raftpb.Message) any { return decodeAcceptsUnlisted(m) }, true,
		},
		{
			"vote of a torn log", raftpb.MsgVoteResp, "0806 1002 1801 2003 5001 62074c6f67546f726e",
			func(m *raftpb.Message) { encodeVoteMark(m, tornVote) },
			func(m *raftpb.Message) any { return decodeVoteMark(unwrapVote(m)) }, tornVote,
		},
		{
			"pre-vote of a damaged log", raftpb.MsgPreVoteResp, "0812 1002 1801 2003 620a4c6f6744616d61676564",
			func(m *raftpb.Message) { encodeVoteMark(m, damagedVote) },
			func(m *raftpb.Message) any { return decodeVoteMark(m) }, damagedVote,
		},
		{
			"witness's commit index", raftpb.MsgAppResp, "0804 1002 1801 2003 4007",
			func(m *raftpb.Message) { encodeWitnessCommit(m, 7) },
			func(m *raftpb.Message) any { commit, _ := decodeWitnessCommit(m); return commit }, uint64(7),
		},
		{
			"witness's last entry", raftpb.MsgPreVoteResp, "0812 1002 1801 2003 2802 3007 5809",
			func(m *raftpb.Message) { encodeLogEnd(m, 2, 7, encodeVoters([]uint64{1, 3, 5})) },
			func(m *raftpb.Message) any { return decodeLogEnd(m) }, reportedLog{term: 2, index: 7, voters: 9},
		},
		{
			"witness's offer", raftpb.MsgPreVoteResp, "0812 1002 1801 2003 3a0410031807 3a0410031808",
			func(m *raftpb.Message) { encodeOffer(m, emptyEntries) },
			func(m *raftpb.Message) any { return len(decodeOffer(m)) }, 2,
		},
	} {
		m := header{from: 1, to: 2, term: 3}.message(c.typ)
		c.encode(m)
		wantMessage(t, c.name, m, c.bytes)
		if got := c.decode(m); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: decoded %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestBuiltMessagesKeepTheirBytes(t *testing.T) {
	h := header{from: 1, to: 2, term: 3}
	read := &raftpb.Message{From: &h.to, To: &h.from, Entries: []*raftpb.Entry{{Data: []byte{0xff}}}}
	snap := &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{ConfState: &raftpb.ConfState{Voters: []uint64{1}}}}
	wantMessage(t, "step down", stepDownMessage(1, 3), "0806 1001 1801 2004")
	wantMessage(t, "timeout now", timeoutNowMessage(h), "080e 1002 1801 2003")
	wantMessage(t, "read index", readIndexResponse(read, hardState(3, 1, 7)), "0810 1002 1801 2003 3007 3a032201ff")
	wantMessage(t, "delayed ack", delayedAck(h, 7), "0804 1002 1801 2003 3007")
	wantMessage(t, "partial ack", partialAck(delayedAck(h, 7), 5), "0804 1002 1801 2003 3005")
	wantMessage(t, "append", appendMessage(h, 2, 6, emptyEntries[:1], 5), "0803 1002 1801 2003 2802 3006 3a0410031807 4005")
	wantMessage(t, "snapshot", witnessSnapshot(h, snap), "0807 1002 1801 2003 4a0612040a020801")
	wantMessage(t, "unlisted", withReceiver(witnessSnapshot(h, snap)), "0807 1002 1801 2003 4a0812060a0408011002")
}

func TestReadContextsKeepTheirBytes(t *testing.T) {
	read, probe := encodeReadRequest(1, 2), encodeLagProbe(1, 2, 3)
	wantBytes(t, "read", read, "0000000000000001 0000000000000002")
	wantBytes(t, "lag probe", probe, "0000000000000001 0000000000000002 0000000000000003")
	if number, term, ok := decodeReadRequest(read); number != 1 || term != 2 || !ok {
		t.Errorf("read: decoded %d, %d, %t", number, term, ok)
	}
	if began, ok := decodeLagProbe(probe, 1, 2); began != 3 || !ok {
		t.Errorf("lag probe: decoded %d, %t", began, ok)
	}
	if _, _, ok := decodeReadRequest(probe); ok {
		t.Error("a lag probe was taken for a read")
	}
	for _, other := range [][]byte{read, encodeLagProbe(9, 2, 3), encodeLagProbe(1, 9, 3)} {
		if _, ok := decodeLagProbe(other, 1, 2); ok {
			t.Errorf("%x was taken for a lag probe of this process", other)
		}
	}
}
