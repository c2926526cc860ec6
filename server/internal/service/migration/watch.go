package migration

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// etcd sends a lagging watch up to 1,000 revisions in one message, whatever their size,
// and the gRPC library holds a whole message in memory several times. etcd can split
// messages into fragments, but needs time quadratic in the number of events for that. So
// this file calls Watch over plain HTTP/2, and decodes each event as it arrives.

// errHistoryLost means that a watch can't deliver the next revision.
var errHistoryLost = errors.New("the next revision is compacted or too large for a watch")

// watch watches all keys, starting at revision after+1, until an error occurs. It passes
// the changes to receive in order, in parts of about stepBytes at most. A part belongs to
// one revision, and last is true for the last part of that revision.
func (r *remote) watch(ctx context.Context, after int64, receive func(part []*mvccpb.KeyValue, last bool) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Start one revision early: etcd before 3.5.16 omits the deletes of the revision at
	// which it has compacted.
	resp, err := r.openWatch(ctx, &pb.WatchCreateRequest{Key: allKeys, RangeEnd: allKeys, StartRevision: after})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := readRevisions(bufio.NewReader(resp.Body), after, receive); err != io.EOF {
		return err
	}
	// If the server has sent no message, the status is in the header.
	field := func(name string) string { return cmp.Or(resp.Trailer.Get(name), resp.Header.Get(name)) }
	if field("Grpc-Status") == strconv.Itoa(int(codes.ResourceExhausted)) {
		return errHistoryLost
	}
	return fmt.Errorf("the watch has ended: %s", cmp.Or(field("Grpc-Message"), "the server has closed it"))
}

// openWatch starts a call of Watch on a connection of its own, which closes when ctx ends.
func (r *remote) openWatch(ctx context.Context, create *pb.WatchCreateRequest) (*http.Response, error) {
	if _, err := r.revision(ctx); err != nil { // see interceptStream
		return nil, err
	}
	message, err := proto.Marshal(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	if err != nil {
		return nil, err
	}
	scheme, protocols := "https", &http.Protocols{}
	if r.tls == nil {
		scheme = "http"
	}
	protocols.SetHTTP2(r.tls != nil)
	protocols.SetUnencryptedHTTP2(r.tls == nil)
	conn, err := (&http.Transport{Protocols: protocols, TLSClientConfig: r.tls.Clone()}).NewClientConn(ctx, scheme, r.addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	url := scheme + "://" + r.addr + pb.Watch_Watch_FullMethodName
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	out, _ := r.outgoing(ctx)
	md, _ := metadata.FromOutgoingContext(out)
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	for name, values := range md {
		req.Header.Set(name, values[0])
	}
	return conn.RoundTrip(req)
}

// readRevisions reads the responses of a watch, and calls receive as [remote.watch]
// describes. It returns io.EOF at the end of the stream.
func readRevisions(in *bufio.Reader, after int64, receive func(part []*mvccpb.KeyValue, last bool) error) error {
	var part []*mvccpb.KeyValue // of revision after+1
	var size int
	flush := func(last bool) error {
		full := part
		if part, size = nil, 0; last {
			after++
		}
		return receive(full, last)
	}
	add := func(kv *mvccpb.KeyValue) error {
		if kv.GetModRevision() <= after {
			return nil
		}
		if later := kv.ModRevision > after+1; len(part) > 0 && (later || size >= stepBytes) {
			if err := flush(later); err != nil {
				return err
			}
		}
		if kv.ModRevision != after+1 {
			return errHistoryLost
		}
		part, size = append(part, kv), size+sizeOf(kv)
		return nil
	}
	for {
		resp, err := readResponse(in, add)
		switch {
		case err != nil:
			return err
		case resp.CompactRevision != 0:
			return errHistoryLost
		case resp.Canceled:
			return fmt.Errorf("the watch was canceled: %s", resp.CancelReason)
		case len(part) > 0 && !resp.Fragment: // muster sends fragments of large revisions
			if err := flush(true); err != nil {
				return err
			}
		}
	}
}

const maxEventBytes = 64 << 20 // more than muster accepts in a command

var errBadResponse = errors.New("a response of the watch is malformed, or has an event of more than 64 MiB")

// readResponse reads one gRPC message. It passes the key-value pair of each event to
// visit, and returns the other fields.
func readResponse(in *bufio.Reader, visit func(*mvccpb.KeyValue) error) (*pb.WatchResponse, error) {
	var prefix [5]byte // whether the message is compressed, and its length
	if _, err := io.ReadFull(in, prefix[:]); err != nil {
		return nil, err
	}
	if prefix[0] != 0 {
		return nil, errBadResponse
	}
	resp := &pb.WatchResponse{}
	var field bytes.Buffer
	for left := int64(binary.BigEndian.Uint32(prefix[1:])); left > 0; left -= int64(field.Len()) {
		head, err := in.Peek(int(min(left, 2*binary.MaxVarintLen64)))
		if err != nil {
			return nil, err
		}
		size := fieldSize(head)
		if size <= 0 || size > left {
			return nil, errBadResponse
		}
		field.Reset()
		if _, err := io.CopyN(&field, in, size); err != nil {
			return nil, err
		}
		// Decode the response one field at a time. This works because a single protobuf field is itself a valid
		// message.
		if (proto.UnmarshalOptions{Merge: true, DiscardUnknown: true}).Unmarshal(field.Bytes(), resp) != nil {
			return nil, errBadResponse
		}
		for _, e := range resp.Events {
			if err := visit(e.Kv); err != nil {
				return nil, err
			}
		}
		resp.Events = resp.Events[:0]
	}
	return resp, nil
}

// fieldSize returns the encoded size of the protobuf field that begins with head, or a
// negative number if the field is malformed or too large.
func fieldSize(head []byte) int64 {
	_, kind, n := protowire.ConsumeTag(head)
	if n < 0 || kind != protowire.BytesType {
		_, _, n = protowire.ConsumeField(head)
		return int64(n)
	}
	length, m := protowire.ConsumeVarint(head[n:])
	if m < 0 || length > maxEventBytes {
		return -1
	}
	return int64(n+m) + int64(length)
}
