package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

type keepAliveStream = grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]

const (
	// maxKeepAlives is the maximum number of requests of one stream that are handled together.
	maxKeepAlives = 1000
	// undecidedRetry is the pause before a renewal is retried, if the leader could neither confirm nor refuse it.
	undecidedRetry = 50 * time.Millisecond
)

// renewal is a pending request on a keep-alive stream.
type renewal struct {
	id      int64
	arrived time.Time
}

// LeaseKeepAlive implements etcd's Lease.LeaseKeepAlive. A client renews all its leases on one stream, so requests that
// arrive while others are in flight are batched. Responses are normally sent in request order. If the leader can't
// decide on a renewal yet, later responses may overtake it.
func (s *leaseService) LeaseKeepAlive(stream keepAliveStream) error {
	ctx := stream.Context()
	requests, received := make(chan renewal, maxKeepAlives), make(chan error, 1)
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
			case requests <- renewal{r.GetID(), time.Now()}:
			case <-ctx.Done():
				return
			}
		}
	}()
	var batch []renewal
	for incoming := requests; incoming != nil || len(batch) > 0; {
		next, retry := incoming, (<-chan time.Time)(nil)
		if len(batch) > 0 {
			retry = time.After(undecidedRetry)
		}
		if len(batch) >= maxKeepAlives {
			next = nil
		}
		select {
		case r, ok := <-next:
			if !ok {
				if err := <-received; !errors.Is(err, io.EOF) {
					return err
				}
				incoming = nil
				continue
			}
			batch = append(batch, r)
			for len(incoming) > 0 && len(batch) < maxKeepAlives { // nobody else receives from requests
				batch = append(batch, <-incoming)
			}
		case <-retry:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.ending:
			return rpctypes.ErrGRPCStopped
		}
		undecided, err := s.keepAlive(ctx, stream, batch)
		if err != nil {
			return err
		}
		if len(undecided) > 0 && time.Since(undecided[0].arrived) >= s.cfg.RequestTimeout {
			return rpctypes.ErrGRPCTimeout
		}
		pending.Add(int64(len(undecided) - len(batch)))
		batch = undecided
	}
	return nil
}

// keepAliveAtOnce is the fast path of a keep-alive: it renews the lease and sends the
// response without contacting another member. If that is not possible, it returns false,
// nil, and the caller must use keepAlive.
func (s *leaseService) keepAliveAtOnce(stream keepAliveStream, id int64) (done bool, err error) {
	header := s.header()
	if !s.mayRenewAtOnce(stream.Context(), id) {
		return false, nil // keepAlive returns the error
	}
	ttl, ok := s.cfg.Leases.RenewAtOnce(id)
	if !ok {
		return false, nil
	}
	err = stream.Send(&pb.LeaseKeepAliveResponse{Header: header, ID: id, TTL: ttl})
	return err == nil, err
}

// keepAlive renews a batch of leases and sends the responses. Renewals that the leader can't decide yet get no
// response, and are returned to the caller. As in etcd, the header is read before renewing, so that its revision
// predates any later revocation.
func (s *leaseService) keepAlive(ctx context.Context, stream keepAliveStream, batch []renewal) (undecided []renewal, _ error) {
	header := s.header()
	users, err := s.usersFor(ctx)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	var refused error
	ids := make([]int64, 0, len(batch))
	for _, r := range batch {
		if refused = s.toGRPC(s.mayRenew(ctx, users, r.id)); refused != nil {
			if s.awaitNewLogin(ctx, refused) {
				refused = reopenError{"can't renew the lease now", refused}
			}
			break // respond to the requests before this one, then end the stream
		}
		ids = append(ids, r.id)
	}
	if len(ids) == 0 {
		return nil, refused
	}
	bound, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	ttls, err := s.cfg.Leases.Renew(bound, ids)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return nil, cause
	}
	if err != nil {
		return nil, s.toGRPC(err)
	}
	for i, id := range ids {
		if ttls[i] < 0 {
			undecided = append(undecided, batch[i])
		} else if err := stream.Send(&pb.LeaseKeepAliveResponse{Header: header, ID: id, TTL: ttls[i]}); err != nil {
			return nil, err
		}
	}
	return undecided, refused
}
