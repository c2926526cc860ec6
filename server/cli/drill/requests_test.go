package drill

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// This file has the requests whose responses go into the record.

// write sends the Put or Txn request that build makes of a new value of about the given size.
func (c *caller) write(ctx context.Context, m *member, size int, build func(value []byte) proto.Message) (err error) {
	r, e, began := c.run, c.run.episode.Load(), time.Now()
	_, newest := r.history.revisions()
	w, req := r.history.newWrite(size, build)
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataClientAPIVersionKey, "3.6") // as etcd's Go client does
	var resp proto.Message
	switch req := req.(type) {
	case *pb.PutRequest:
		resp, err = pb.NewKVClient(c.conn(m)).Put(ctx, req)
	case *pb.TxnRequest:
		resp, err = pb.NewKVClient(c.conn(m)).Txn(ctx, req)
	}
	switch {
	case err == nil:
		r.history.responded(m.Name, w.request, w, resp, newest)
		disks := r.history.disks(w)
		if len(disks) < 2 && !w.compressible && e.voters >= 3 && !e.reformed.Load() && !r.degraded.since(began) {
			r.fail("%s has acknowledged %s, which is only on the disks %v", m.Name, w.label, disks)
		}
	case didNotHappen(err):
		r.history.refused(w, err)
	case status.Code(err) == codes.Unavailable:
		r.reach(unknownOutcome)
	}
	return err
}

// didNotHappen reports whether an error says that a write was not applied and never will be.
func didNotHappen(err error) bool {
	switch status.Code(err) {
	case codes.ResourceExhausted, codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument, codes.NotFound:
		return true
	}
	return errors.Is(err, rpctypes.ErrGRPCNoLeader) || wasSentAway(err)
}

// wasSentAway reports whether an error makes etcd's Go client repeat a write at its next endpoint.
func wasSentAway(err error) bool {
	s := status.Convert(err)
	return s.Code() == codes.Unavailable && s.Message() == "there is no connection available"
}

// put writes a new value of about the given size.
func (c *caller) put(ctx context.Context, m *member, key string, size int) error {
	return c.write(ctx, m, size, func(value []byte) proto.Message { return &pb.PutRequest{Key: []byte(key), Value: value} })
}

// read sends a Range request.
func (c *caller) read(ctx context.Context, m *member, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	_, newest := c.run.history.revisions()
	if req.Serializable {
		newest = 1
	}
	resp, err := pb.NewKVClient(c.conn(m)).Range(ctx, req)
	if err == nil {
		c.run.history.responded(m.Name, req, nil, resp, newest)
	}
	return resp, err
}

// watch watches all keys from a revision that is at most one above the record's last, until an error occurs.
// It pauses for the given time after each response.
func (c *caller) watch(ctx context.Context, m *member, next int64, pause time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := pb.NewWatchClient(c.conn(m)).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: next}
	_ = s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the error

	var created int64 // the member's revision when it created the watch
	for {
		resp, err := s.Recv()
		switch {
		case err != nil:
			return err
		case resp.CompactRevision != 0:
			c.run.reach(watchCompacted)
			return rpctypes.ErrCompacted
		case resp.Canceled:
			return errors.New(resp.CancelReason)
		case resp.Created:
			created = resp.Header.Revision
		}
		// etcd combines revisions only for a watch that starts in the past, or that overflows a queue of 128 responses.
		revisions := byRevision(resp.Events)
		if n := len(revisions); n > 0 && n <= 128 && next > created && (n > 1 || resp.Header.Revision != next) {
			c.run.violation("a watch at %s that keeps up has got %d revisions from %d on, with revision %d in the header",
				m.Name, n, next, resp.Header.Revision)
		}
		for _, events := range revisions {
			if got := events[0].Kv.ModRevision; got != next {
				c.run.violation("a watch at %s has got revision %d, want %d", m.Name, got, next)
				return fmt.Errorf("revision %d is missing", next)
			}
			c.run.history.changed(m.Name, events)
			m.watched.Store(max(m.watched.Load(), next))
			m.timeline.delivered(next)
			next++
		}
		if pause > 0 {
			sleep(ctx, pause)
		}
	}
}

// byRevision splits a list of events where the revision changes.
func byRevision(events []*mvccpb.Event) (groups [][]*mvccpb.Event) {
	for i, e := range events {
		if i == 0 || e.Kv.ModRevision != events[i-1].Kv.ModRevision {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], e)
	}
	return groups
}

// recordEvents watches one member until the last check begins or the member is removed.
func (r *run) recordEvents(m *member) {
	c := r.newCaller("root")
	defer c.close()
	for ; m.wanted() && !m.isWitness() && r.recording.Err() == nil; sleep(r.recording, 300*time.Millisecond) {
		last, _ := r.history.revisions()
		_ = c.watch(r.recording, m, last+1, 0) // a member that fails is watched again
	}
}

// within calls f with a context that ends after the timeout.
func within(ctx context.Context, timeout time.Duration, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return f(ctx)
}
