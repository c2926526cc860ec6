package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/wait"
)

// stream is like [Conn.retry], for a read of unlimited duration. It gives up when a timer set to --timeout fires. The
// receive callback may stop or reset that timer, but must leave it running when it returns an error.
func (c *Conn) stream(ctx context.Context, req any, receive func(context.Context, *time.Timer) error) error {
	ctx, cancel := context.WithCancelCause(requireLeader(ctx, req))
	defer cancel(nil)
	timer := time.AfterFunc(c.client.timeout, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()
	return c.retry(ctx, false, func(ctx context.Context) error { return receive(ctx, timer) })
}

// persist is like [Conn.stream], but once *started is true, it keeps retrying while no member can serve the request.
func (c *Conn) persist(ctx context.Context, started *bool, receive func(context.Context, *time.Timer) error) error {
	for {
		err := c.stream(ctx, nil, receive)
		if !*started || !Temporary(err) || ctx.Err() != nil {
			return err
		}
		if c.Warn != nil {
			c.Warn(err)
		}
		if wait.Sleep(ctx, maxRetryInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// Temporary reports whether a request has failed because no member could serve it.
func Temporary(err error) bool {
	return timedOut(err) || errors.As(err, new(connectError))
}

// Range reads keys at a single revision, and passes them to the callback in parts of about a megabyte. Every part has
// Header and Count set, but only the last can have More. Time spent in the callback doesn't count toward --timeout.
func (c *Conn) Range(ctx context.Context, req *pb.RangeRequest, handle func(part *pb.RangeResponse, last bool) error) error {
	whole := func(req *pb.RangeRequest) error {
		resp, err := pb.NewKVClient(c).Range(ctx, req)
		if err != nil {
			return err
		}
		return handle(resp, true)
	}
	if len(req.GetRangeEnd()) == 0 || req.GetCountOnly() {
		return whole(req)
	}
	// Get the revision first. A broken stream can be resumed on another member only at a known revision, and
	// RangeStream reports its revision only in its last message.
	total, err := pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{
		Key: req.Key, RangeEnd: req.RangeEnd, Revision: req.Revision, Serializable: req.Serializable, CountOnly: true,
	})
	if err != nil {
		return err
	}
	rest, received := proto.CloneOf(req), int64(0)
	if rest.Revision == 0 {
		rest.Revision = total.GetHeader().GetRevision()
	}
	err = c.stream(ctx, req, func(ctx context.Context, timer *time.Timer) error {
		if received > 0 && (!keyrange.InKeyOrder(req) || received == req.Limit) {
			return errors.New("the member failed before it had sent all keys")
		}
		stream, err := pb.NewKVClient(c.member).RangeStream(ctx, rest)
		for err == nil {
			var m *pb.RangeStreamResponse
			if m, err = stream.Recv(); err != nil {
				break
			}
			timer.Stop()
			part := m.GetRangeResponse()
			last, kvs := part.GetHeader() != nil, part.GetKvs()
			err = handle(&pb.RangeResponse{Header: total.Header, Count: total.Count, Kvs: kvs, More: part.GetMore()}, last)
			if last {
				return err
			}
			timer.Reset(c.client.timeout)
			if received += int64(len(kvs)); len(kvs) > 0 {
				rest.Key, rest.Limit = keyrange.After(kvs[len(kvs)-1].GetKey()), max(req.Limit-received, 0)
			}
		}
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		return err
	})
	switch {
	case received == 0 && status.Code(err) == codes.Unimplemented: // a proxy, or an earlier etcd
		return whole(req)
	case received == 0 && req.Revision == 0 && errors.Is(err, rpctypes.ErrGRPCCompacted):
		return c.Range(ctx, req, handle)
	case received > 0 && errors.Is(err, rpctypes.ErrGRPCCompacted):
		return fmt.Errorf("the list is incomplete, because revision %d was compacted while its keys were read: %w; "+
			"run the command again, and send its output to a file if a pager or a pipe has delayed it", rest.Revision, err)
	case received > 0 && err != nil:
		return fmt.Errorf("the list is incomplete: %w", err)
	}
	return err
}

// progressInterval is how often a watch sends a progress request.
const progressInterval = time.Second

// CompactedError reports that a watch can't continue, because the revisions before Revision are gone.
type CompactedError struct{ Revision int64 }

// Error implements error.
func (e *CompactedError) Error() string {
	return fmt.Sprintf("required revision has been compacted; the oldest one that can be watched is %d", e.Revision)
}

// Watch passes events, and any notifications that req asks for, to handle until handle fails or ctx ends. If the member
// fails, Watch resumes on another without missing or repeating an event. --timeout applies only to creating the watch.
func (c *Conn) Watch(ctx context.Context, req *pb.WatchCreateRequest, handle func(*pb.WatchResponse) error) error {
	return c.watch(ctx, req, 0, handle)
}

// Deletions returns a key's deletions since the last compaction, oldest first. The list is complete through revision
// rev, and may go further. compacted is the revision of the last compaction, or 0.
func (c *Conn) Deletions(ctx context.Context, key []byte, rev int64) (list []*mvccpb.KeyValue, compacted int64, err error) {
	req := &pb.WatchCreateRequest{Key: key, Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}}
	for req.StartRevision = 1; req.StartRevision <= rev; req.StartRevision = compacted {
		err := c.watch(ctx, req, rev, func(resp *pb.WatchResponse) error {
			for _, e := range resp.GetEvents() {
				list = append(list, e.GetKv())
			}
			return nil
		})
		gone, ok := errors.AsType[*CompactedError](err)
		if !ok {
			return list, compacted, err
		}
		list, compacted = nil, gone.Revision
	}
	return nil, compacted, nil
}

// watch implements Watch. If until != 0, the watch ends at that revision, and fails instead of retrying forever when no
// member can serve it.
func (c *Conn) watch(ctx context.Context, req *pb.WatchCreateRequest, until int64, handle func(*pb.WatchResponse) error) error {
	req, started := proto.CloneOf(req), false
	return c.persist(ctx, &started, func(ctx context.Context, timer *time.Timer) error {
		var sender sync.WaitGroup
		defer sender.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := pb.NewWatchClient(c.member).Watch(ctx)
		if err != nil {
			return err
		}
		// If Send fails, Recv returns the reason.
		_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: proto.CloneOf(req)}})
		resp, err := receiveWatch(stream)
		if err != nil {
			return err
		}
		timer.Stop()
		defer timer.Reset(c.client.timeout)
		if started = until == 0; req.StartRevision == 0 {
			req.StartRevision = resp.GetHeader().GetRevision() + 1
		}
		// Request progress regularly. Otherwise a watch of keys that rarely change would resume from an old
		// revision, which may have been compacted.
		sender.Go(func() {
			progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
			for stream.Send(progress) == nil && wait.Sleep(ctx, progressInterval) == nil {
			}
		})
		for err == nil && (until == 0 || req.StartRevision <= until) {
			if resp, err = receiveWatch(stream); err != nil {
				break
			}
			reached, events := resp.GetHeader().GetRevision(), resp.GetEvents()
			if len(events) > 0 {
				reached = events[len(events)-1].GetKv().GetModRevision()
			}
			req.StartRevision = max(req.StartRevision, reached+1)
			if resp.GetWatchId() >= 0 { // not the response to a request for progress
				err = handle(resp)
			}
		}
		return err
	})
}

// receiveWatch returns the next response of a watch, or an error if the watch was refused or cancelled.
func receiveWatch(stream pb.Watch_WatchClient) (*pb.WatchResponse, error) {
	resp, err := stream.Recv()
	switch {
	case err == io.EOF:
		return nil, rpctypes.ErrGRPCStopped
	case err != nil:
		return nil, err
	case resp.GetCompactRevision() != 0:
		return nil, &CompactedError{resp.GetCompactRevision()}
	case !resp.GetCanceled():
		return resp, nil
	}
	// A watch's cancel reason is the text of a gRPC error.
	reason := resp.GetCancelReason()
	if head, text, ok := strings.Cut(reason, " desc = "); ok {
		for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
			if strings.HasSuffix(head, "= "+code.String()) {
				return nil, status.Error(code, text)
			}
		}
	}
	return nil, fmt.Errorf("the watch was cancelled: %s", reason)
}

// KeepAlive renews a lease three times per TTL, until the callback fails, ctx ends or the lease expires. After each
// renewal, it calls handle with the earliest time at which the lease could expire. If the connected member fails,
// KeepAlive switches to another. --timeout applies only to the first renewal.
func (c *Conn) KeepAlive(ctx context.Context, id int64, handle func(resp *pb.LeaseKeepAliveResponse, until time.Time) error) error {
	for started := false; ; started = true {
		var resp *pb.LeaseKeepAliveResponse
		var sent time.Time
		err := c.persist(ctx, &started, func(ctx context.Context, _ *time.Timer) error {
			// Open a new stream for each renewal. A member without a leader refuses a new stream at once, so the client
			// can try another member.
			sent = time.Now()
			stream, err := pb.NewLeaseClient(c.member).LeaseKeepAlive(ctx)
			if err != nil {
				return err
			}
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // if it fails, Recv returns the reason
			if resp, err = stream.Recv(); err == io.EOF {
				return rpctypes.ErrGRPCStopped
			}
			return err
		})
		if err != nil {
			return err
		}
		if resp.GetTTL() <= 0 {
			return fmt.Errorf("lease %016x expired or revoked", id)
		}
		ttl := time.Duration(resp.GetTTL()) * time.Second
		c.silence = min(maxSilence, ttl/5) // leave time to renew the lease at another member
		if err := handle(resp, sent.Add(ttl)); err != nil {
			return err
		}
		if wait.Sleep(ctx, time.Until(sent.Add(ttl/3))) != nil {
			return context.Cause(ctx)
		}
	}
}
