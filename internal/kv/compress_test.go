package kv

import (
	"bytes"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func newBytes(n int) []byte { return make([]byte, n) }

func TestCompressChangesOnlyCommandsThatShrink(t *testing.T) {
	text := strings.Repeat("text", 1000)
	for name, c := range map[string]struct {
		command []byte
		shrinks bool
	}{
		"put":         {encode(t, &pb.PutRequest{Value: []byte(text)}), true},
		"transaction": {encode(t, &pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", text)}}), true},
		"small":       {encode(t, &pb.PutRequest{Value: []byte(text[:900])}), false},
		"random":      {encode(t, &pb.PutRequest{Value: numberedValue(0, 4000)}), false},
		"delete":      {encode(t, &pb.DeleteRangeRequest{Key: []byte(text)}), false},
	} {
		ann := Caller{Name: "ann", Revision: 3}
		caller, got, _ := splitCaller(Compress(EncodeAs(ann, c.command)))
		if caller != ann || c.shrinks == bytes.Equal(got, c.command) || len(got) < len(c.command)/maxExpansion {
			t.Errorf("%s: %d of %d bytes are left, with the caller %v", name, len(got), len(c.command), caller)
		}
	}
}

// FuzzDecompress checks that decompress reverses Compress. For any other input, its memory must be bounded, and its
// result must not depend on what the memory held before, because that differs between members.
func FuzzDecompress(f *testing.F) {
	r := requests{Rand: newRand(1), large: true}
	for range 20 {
		plain := encode(f, &pb.PutRequest{Key: r.key(), Value: r.largeValue()})
		b := Compress(plain)[1:]
		f.Add(plain[1:])
		f.Add(bytes.Clone(b))
		f.Add(b[:r.IntN(40)])
		b[r.IntN(20)] ^= 1 << r.IntN(8)
		f.Add(b)
	}
	f.Add([]byte{0, 0, 0, 1, 0})
	f.Add([]byte{0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 7})
	f.Fuzz(func(t *testing.T, b []byte) {
		command := append([]byte{opPut}, b...)
		if short := Compress(command); !bytes.Equal(short, command) {
			if got, ok := decompress(short, newBytes); !ok || !bytes.Equal(got, command) {
				t.Fatalf("got %x, %v; want %x", got, ok, command)
			}
		}
		command[0] = opCompressed
		got, ok := decompress(command, func(n int) []byte {
			if n > maxExpansion*(len(command)+1) {
				t.Fatalf("%d bytes expand to %d", len(command), n)
			}
			return bytes.Repeat([]byte{opPut}, n)
		})
		if want, wantOK := decompress(command, newBytes); ok != wantOK || ok && !bytes.Equal(got, want) {
			t.Fatalf("got %x, %v in used memory, and %x, %v in new memory", got, ok, want, wantOK)
		}
	})
}
