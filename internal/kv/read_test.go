package kv

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/race"
)

// The server waits for the memory that a SizeError names, and then repeats the request.
func TestRequestFitsTheSizeThatItReports(t *testing.T) {
	d := newDriver(t)
	for i := range 100 {
		d.put(fmt.Sprint("key", i), strings.Repeat("v", 100*i))
	}
	for _, r := range []*pb.RangeRequest{
		{},
		{Limit: 10},
		{KeysOnly: true},
		{MinModRevision: 50},
		{Limit: 3, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND},
		{Limit: 3, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND, KeysOnly: true},
	} {
		r.Key, r.RangeEnd = []byte{0}, []byte{0}
		want, err := d.Range(t.Context(), r)
		must(t, err)
		_, err = d.RangeWithin(t.Context(), r, 0)
		size, ok := errors.AsType[*SizeError](err)
		if !ok || size.Bytes < int64(proto.Size(want)) {
			t.Fatalf("%v: got %v for a response of %d bytes", r, err, proto.Size(want))
		}
		if got, err := d.RangeWithin(t.Context(), r, size.Bytes); err != nil || !proto.Equal(got, want) {
			t.Errorf("%v: within %d bytes, got %d keys and %v, want %d keys", r, size.Bytes, len(got.GetKvs()), err, len(want.Kvs))
		}
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
		_, err = d.ReadTxnWithin(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{op, op}}, size.Bytes)
		if twice, ok := errors.AsType[*SizeError](err); !ok || twice.Bytes <= size.Bytes || twice.Bytes > 2*size.Bytes {
			t.Errorf("%v: one range needs %d bytes, and two return %v", r, size.Bytes, err)
		}
	}
}

func TestLastChangeFindsPutsAndDeletions(t *testing.T) {
	d := newDriver(t)
	d.put("a", "first") // revision 2
	d.put("ab", "")
	d.delete("a") // revision 4
	d.put("ab", "")
	d.put("a", "second") // revision 6

	key := []byte("a")
	first := &mvccpb.KeyValue{Key: key, Value: []byte("first"), CreateRevision: 2, ModRevision: 2, Version: 1}
	deleted := &mvccpb.KeyValue{Key: key, ModRevision: 4}
	second := &mvccpb.KeyValue{Key: key, Value: []byte("second"), CreateRevision: 6, ModRevision: 6, Version: 1}
	expect := func(rev int64, want *mvccpb.KeyValue, wantErr error) {
		t.Helper()
		if got, err := d.LastChange(key, rev); !proto.Equal(got, want) || !errors.Is(err, wantErr) {
			t.Errorf("LastChange at revision %d = %v, %v; want %v, %v", rev, got, err, want, wantErr)
		}
	}
	for rev, want := range []*mvccpb.KeyValue{0: second, 1: nil, 2: first, 3: first, 4: deleted, 5: deleted, 6: second} {
		expect(int64(rev), want, nil)
	}
	expect(7, nil, ErrFutureRev)

	// A compaction keeps the value that is current at its revision.
	d.do(&pb.CompactionRequest{Revision: 3})
	expect(2, nil, ErrCompacted)
	expect(3, first, nil)

	// A compaction keeps a deletion only if the deletion has the same revision.
	d.do(&pb.CompactionRequest{Revision: 4})
	expect(4, deleted, nil)
	d.do(&pb.CompactionRequest{Revision: 5})
	expect(5, nil, nil)
	expect(0, second, nil)
}

// TestReadAllocations checks that reads allocate only memory for the response.
func TestReadAllocations(t *testing.T) {
	if race.Enabled {
		t.Skip("with the race detector, pools drop items")
	}
	d := newDriver(t)
	for _, k := range []string{"a", "b", "c", "d"} {
		d.put(k, "value")
	}
	for _, c := range []struct {
		r    *pb.RangeRequest
		most float64
	}{{&pb.RangeRequest{Key: []byte("a")}, 5}, {&pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("e")}, 9}} {
		got := testing.AllocsPerRun(200, func() {
			if _, err := d.Range(t.Context(), c.r); err != nil {
				t.Fatal(err)
			}
		})
		if got > c.most {
			t.Errorf("%v: %v allocations, want at most %v", c.r, got, c.most)
		}
	}
}
