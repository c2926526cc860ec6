package kv

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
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
