package etcdapi

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// requiresLeader reports whether the client accepts only members that know a
// leader (clientv3.WithRequireLeader).
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

func (s *Server) hasLeader() bool { return s.cfg.Node.Glance().Leader != 0 }

// knowsLeader is like hasLeader, but is also true for a follower whose disk has stalled.
// Such a member can still forward lease renewals, for which etcd's client always requires
// a leader.
func (s *Server) knowsLeader() bool { return s.hasLeader() || s.cfg.Node.Status().Leader != 0 }

// requireLeaderStream returns an error if the client requires a leader and this member
// knows none. It also ends the stream when the leader is lost later. A member that was just
// started first waits for a leader: etcd's client ends a watch on a "no leader" error, and
// Kubernetes would then list all objects again.
func (s *Server) requireLeaderStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !requiresLeader(stream.Context()) || s.cfg.Exempt(info.FullMethod) {
		return next(srv, stream)
	}
	if err := s.waitUntilReady(stream.Context()); err != nil {
		return err
	}
	streams, hasLeader := &s.ledStreams, s.hasLeader
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName {
		streams, hasLeader = &s.ledRenewals, s.knowsLeader
	}
	if !hasLeader() {
		return rpctypes.ErrGRPCNoLeader
	}
	l := &ledStream{ServerStream: stream}
	l.ctx, l.cancel = context.WithCancelCause(stream.Context())
	defer l.cancel(nil)
	streams.add(l, s.cfg.ElectionTimeout, hasLeader)
	defer streams.remove(l)
	err := next(srv, l)
	if cause := context.Cause(l.ctx); err != nil && errors.Is(cause, rpctypes.ErrGRPCNoLeader) {
		return cause
	}
	return err
}

func (s *Server) waitUntilReady(ctx context.Context) error {
	if s.cfg.Ready == nil {
		return nil
	}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	err := s.cfg.Ready(ctx)
	if err != nil && ctx.Err() != nil {
		return rpctypes.ErrGRPCTimeout
	}
	return s.toGRPC(err)
}

// ledStream is a stream whose context ends when the leader is lost.
type ledStream struct {
	grpc.ServerStream
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func (l *ledStream) Context() context.Context { return l.ctx }

// ledStreams is a set of open ledStreams. While it is not empty, one goroutine
// checks whether there is a leader.
type ledStreams struct {
	mu   sync.Mutex
	open map[*ledStream]struct{}
	stop chan struct{} // closed when the last stream has ended
}

func (ls *ledStreams) add(l *ledStream, electionTimeout time.Duration, hasLeader func() bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if len(ls.open) == 0 {
		ls.open, ls.stop = map[*ledStream]struct{}{}, make(chan struct{})
		go ls.checkLeader(ls.stop, electionTimeout, hasLeader)
	}
	ls.open[l] = struct{}{}
}

func (ls *ledStreams) remove(l *ledStream) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if delete(ls.open, l); len(ls.open) == 0 {
		close(ls.stop)
	}
}

func (ls *ledStreams) end(cause error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for l := range ls.open {
		l.cancel(cause)
	}
}

// maxLeaderless is the number of election timeouts without a leader after which
// streams end, as in etcd.
const maxLeaderless = 3

// checkLeader cancels all streams when there has been no leader for too long.
func (ls *ledStreams) checkLeader(stop <-chan struct{}, electionTimeout time.Duration, hasLeader func() bool) {
	tick := time.NewTicker(electionTimeout)
	defer tick.Stop()
	for leaderless := 0; ; {
		select {
		case <-tick.C:
		case <-stop:
			return
		}
		if leaderless++; hasLeader() {
			leaderless = 0
		}
		if leaderless >= maxLeaderless {
			ls.end(rpctypes.ErrGRPCNoLeader)
		}
	}
}
