package etcdapi

import (
	"bytes"
	"math"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// TestToldIsTheResponse: the shared encoded events followed by a watch ID decode to
// the complete response, and are reused only for the same content.
func TestToldIsTheResponse(t *testing.T) {
	s := &Server{}
	event := func(value string) *mvccpb.Event {
		return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: []byte(value), ModRevision: 7}}
	}
	one, other, large := event("1"), event("2"), event(string(bytes.Repeat([]byte("3"), maxKeptBytes)))
	for _, resp := range []*pb.WatchResponse{
		{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 2, RaftTerm: 3, Revision: 7}, Events: []*mvccpb.Event{one}},
		{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 2, RaftTerm: 4, Revision: 7}, Events: []*mvccpb.Event{one}},
		{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 2, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{one}},
		{Header: &pb.ResponseHeader{ClusterId: 1, MemberId: 9, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{one}},
		{Header: &pb.ResponseHeader{ClusterId: 9, MemberId: 9, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{one}},
		{Header: &pb.ResponseHeader{ClusterId: 9, MemberId: 9, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{one}, Fragment: true},
		{Header: &pb.ResponseHeader{ClusterId: 9, MemberId: 9, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{other}, Fragment: true},
		{
			Header: &pb.ResponseHeader{ClusterId: 9, MemberId: 9, RaftTerm: 4, Revision: 8},
			Events: []*mvccpb.Event{other, one}, Fragment: true,
		},
		{Header: &pb.ResponseHeader{ClusterId: 9, MemberId: 9, RaftTerm: 4, Revision: 8}, Events: []*mvccpb.Event{large}},
	} {
		h := resp.Header
		list := eventList{headerValue{h.ClusterId, h.MemberId, h.RaftTerm, h.Revision}, resp.Events, resp.Fragment, true}
		first, err := s.encode(list)
		if err != nil {
			t.Fatal(err)
		}
		list.events = slices.Clone(list.events)
		again, err := s.encode(list)
		if err != nil {
			t.Fatal(err)
		}
		if kept := again == first; kept != (len(resp.Events[0].Kv.Value) < maxKeptBytes) {
			t.Errorf("%v: the encoded response is kept: %v", resp, kept)
		}
		for _, id := range []int64{0, 1, 127, 128, math.MaxInt64, math.MinInt64} {
			c := newCodec()
			data, err := c.Marshal(&encodedResponse{again.responses[0], encodeWatchID(id)})
			if err != nil {
				t.Fatal(err)
			}
			got, want := &pb.WatchResponse{}, proto.CloneOf(resp)
			want.WatchId = id
			if err := c.Unmarshal(data, got); err != nil || !proto.Equal(got, want) {
				t.Errorf("got  %v, %v\nwant %v", got, err, want)
			}
		}
	}
}
