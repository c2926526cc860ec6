package wire

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func sampleAppend(t testing.TB) []byte {
	t.Helper()
	n := func(v uint64) *uint64 { return &v }
	b, err := proto.Marshal(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), To: n(1 << 63), From: n(2), Term: n(3), LogTerm: n(0), Index: n(500), Commit: n(6),
		RejectHint: n(7), Context: []byte{},
		Entries: []*raftpb.Entry{{Type: raftpb.EntryConfChangeV2.Enum(), Term: n(3), Index: n(501), Data: []byte("data")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func FuzzDecodeMessage(f *testing.F) {
	sample, random := sampleAppend(f), rand.New(rand.NewPCG(1, 2))
	for at := range sample {
		f.Add(sample[:at])
		f.Add(append(bytes.Clone(sample), sample[at:]...)) // of repeated numbers, the last counts
		for range 20 {
			changed := bytes.Clone(sample)
			changed[at] = byte(random.Uint32())
			f.Add(changed)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want raftpb.Message
		wantErr, reused := proto.Unmarshal(b, &want), bytes.Clone(b)
		got, err := decodeMessage(reused)
		clear(reused)
		if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, &want) {
			t.Fatalf("%x: %v, %v; protobuf returns %v, %v", b, got, err, &want, wantErr)
		}
	})
}

func TestDecodingAnAppendAllocatesLittle(t *testing.T) {
	b := sampleAppend(t)
	if n := testing.AllocsPerRun(10, func() { _, _ = decodeMessage(b) }); n > 4 {
		t.Errorf("%v allocations, want one each for the message, its list of entries, the entry and its data", n)
	}
}
