package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

type keepAliveStream = grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]

// maxKeepAlives is the maximum number of requests of one stream that are handled
// together.
const maxKeepAlives = 1000

// LeaseKeepAlive implements etcd's Lease.LeaseKeepAlive. It responds in the order
// of the requests. A client renews all its leases on one stream, so requests that
// arrive while others are in flight are handled together.
func (s *leaseService) LeaseKeepAlive(stream keepAliveStream) error {
	ctx := stream.Context()
	requests, received := make(chan int64, maxKeepAlives), make(chan error, 1)
	var pending atomic.Int64
	go func() { // ends with the stream, which gRPC ends when this method returns
		defer close(requests)
		for {
			r, err := stream.Recv()
			if err == nil && pending.Load() == 0 {
				var done bool
				if done, err = s.keepAliveAtOnce(stream, r.GetID()); done {
					continue
				}
			}
			if err != nil {
				received <- err
				return
			}
			pending.Add(1)
			select {
			case requests <- r.GetID():
			case <-ctx.Done():
				return
			}
		}
	}()
	for {
		select {
		case id, ok := <-requests:
			if !ok {
				if err := <-received; !errors.Is(err, io.EOF) {
					return err
				}
				return nil
			}
			ids := []int64{id}
			for len(requests) > 0 && len(ids) < maxKeepAlives { // nobody else receives from requests
				ids = append(ids, <-requests)
			}
			if err := s.keepAlive(ctx, stream, ids); err != nil {
				return err
			}
			pending.Add(-int64(len(ids)))
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.ending:
			return rpctypes.ErrGRPCStopped
		}
	}
}

// keepAliveAtOnce is the fast path of a keep-alive: it renews the lease and sends the
// response without contacting another member. If that is not possible, it returns false,
// nil, and the caller must use keepAlive.
func (s *leaseService) keepAliveAtOnce(stream keepAliveStream, id int64) (done bool, err error) {
	header := s.header()
	if s.mayRenew(stream.Context(), id) != nil {
		return false, nil // keepAlive returns the error
	}
	ttl, ok := s.cfg.Leases.RenewAtOnce(id)
	if !ok {
		return false, nil
	}
	err = stream.Send(&pb.LeaseKeepAliveResponse{Header: header, ID: id, TTL: ttl})
	return err == nil, err
}

// keepAlive renews leases and sends a response for each. The header has the
// revision from before the renewal, as in etcd: the lease still existed then.
func (s *leaseService) keepAlive(ctx context.Context, stream keepAliveStream, ids []int64) error {
	header := s.header()
	var refused error
	for i, id := range ids {
		if refused = s.mayRenew(ctx, id); refused != nil {
			ids = ids[:i] // respond to the requests before this one, then end the stream
			break
		}
	}
	if len(ids) == 0 {
		return refused
	}
	bound, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	ttls, err := s.cfg.Leases.Renew(bound, ids)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return cause
	}
	if err != nil {
		return s.toGRPC(err)
	}
	for i, id := range ids {
		if err := stream.Send(&pb.LeaseKeepAliveResponse{Header: header, ID: id, TTL: ttls[i]}); err != nil {
			return err
		}
	}
	return refused
}
