package etcdapi

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// encodedEvents is an encoded WatchResponse without the watch ID. All watches that
// get the same events share it: the ID is a separate field, which protobuf allows at
// the end of a message.
type encodedEvents struct {
	header   headerValue
	events   []*mvccpb.Event
	fragment bool
	bytes    mem.Buffer // freed by the garbage collector
}

// headerValue is a ResponseHeader that can be compared.
type headerValue struct {
	clusterID, memberID, term uint64
	revision                  int64
}

// maxKeptBytes is the size of the largest encoded watch response that is cached for other
// streams. A cached response keeps the memory of the original write request alive.
const maxKeptBytes = 64 << 10

// encode encodes a watch response without its watch ID. It reuses the previous result if the content is the same.
func (s *Server) encode(h *pb.ResponseHeader, events []*mvccpb.Event, fragment bool) (*encodedEvents, error) {
	header := headerValue{clusterID: h.ClusterId, memberID: h.MemberId, term: h.RaftTerm, revision: h.Revision}
	if last := s.lastEvents.Load(); last != nil && last.header == header && last.fragment == fragment && slices.Equal(last.events, events) {
		return last, nil
	}
	b, err := proto.Marshal(&pb.WatchResponse{Header: h, Events: events, Fragment: fragment})
	if err != nil {
		return nil, err
	}
	e := &encodedEvents{header: header, events: events, fragment: fragment, bytes: mem.SliceBuffer(b)}
	if len(b) <= maxKeptBytes {
		s.lastEvents.Store(e)
	}
	return e, nil
}

// encodeWatchID encodes the watch ID field of a WatchResponse.
func encodeWatchID(id int64) mem.Buffer {
	const field = 2
	return mem.SliceBuffer(protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), uint64(id)))
}

// encodedResponse is a complete encoded response: events and a watch ID.
type encodedResponse [2]mem.Buffer

// fragmentFieldBytes is the encoded size of the field that marks a fragment.
const fragmentFieldBytes = 2

// sendFragments sends a response in several parts if it reaches the limit in bytes.
// Each part has at least one event. All but the last are marked as fragments.
func sendFragments(resp *pb.WatchResponse, limit int, send func(*pb.WatchResponse) error) error {
	part := &pb.WatchResponse{Header: resp.Header, WatchId: resp.WatchId, Fragment: true}
	size := proto.Size(part)
	first := 0
	for i, e := range resp.Events {
		eventSize := 1 + protowire.SizeBytes(proto.Size(e)) // the field number 11 takes one byte
		if i > first && size+eventSize >= limit {
			part.Events = resp.Events[first:i]
			if err := send(part); err != nil {
				return err
			}
			part = &pb.WatchResponse{Header: resp.Header, WatchId: resp.WatchId, Fragment: true}
			first, size = i, proto.Size(part)
		}
		size += eventSize
	}
	part.Events, part.Fragment = resp.Events[first:], resp.Fragment
	return send(part)
}
