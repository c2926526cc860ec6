package etcdapi

import (
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// eventList is a batch of events, and says how they are divided into responses.
type eventList struct {
	header   headerValue
	events   []*mvccpb.Event
	fragment bool // the last revision continues in the next batch
	combined bool // all events go into one response; otherwise each revision gets its own
}

// responses returns the responses for the events, without a watch ID. A response is valid until the next is read.
func (l eventList) responses() iter.Seq[*pb.WatchResponse] {
	return func(yield func(*pb.WatchResponse) bool) {
		h := &pb.ResponseHeader{ClusterId: l.header.clusterID, MemberId: l.header.memberID, RaftTerm: l.header.term}
		resp, left := &pb.WatchResponse{Header: h}, len(l.events)
		if l.combined {
			h.Revision, resp.Events, resp.Fragment = l.header.revision, l.events, l.fragment
			yield(resp)
			return
		}
		for revision, events := range byRevision(l.events) {
			left -= len(events)
			h.Revision, resp.Events, resp.Fragment = revision, events, l.fragment && left == 0
			if !yield(resp) {
				return
			}
		}
	}
}

// byRevision returns each revision among the events, with its events.
func byRevision(events []*mvccpb.Event) iter.Seq2[int64, []*mvccpb.Event] {
	return func(yield func(int64, []*mvccpb.Event) bool) {
		for rest := events; len(rest) > 0; {
			revision, n := rest[0].GetKv().GetModRevision(), 1
			for n < len(rest) && rest[n].GetKv().GetModRevision() == revision {
				n++
			}
			if !yield(revision, rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// encodedEvents holds the encoded responses for a list of events, without the watch ID. All watches that get the same
// events share them: the ID is a separate field, which protobuf allows at the end of a message.
type encodedEvents struct {
	eventList
	responses []mem.Buffer // freed by the garbage collector
}

// headerValue is a ResponseHeader that can be compared.
type headerValue struct {
	clusterID, memberID, term uint64
	revision                  int64
}

// maxKeptBytes is the size up to which the encoded responses of a batch are cached for other streams. Cached responses
// keep the memory of the original write requests alive.
const maxKeptBytes = 64 << 10

// encode encodes the responses for l. It reuses the previous result if the content is the same.
func (s *Server) encode(l eventList) (*encodedEvents, error) {
	if last := s.lastEvents.Load(); last != nil && last.header == l.header && last.fragment == l.fragment &&
		last.combined == l.combined && slices.Equal(last.events, l.events) {
		return last, nil
	}
	e, size := &encodedEvents{eventList: l}, 0
	for resp := range l.responses() {
		b, err := proto.Marshal(resp)
		if err != nil {
			return nil, err
		}
		e.responses, size = append(e.responses, mem.SliceBuffer(b)), size+len(b)
	}
	if size <= maxKeptBytes {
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
