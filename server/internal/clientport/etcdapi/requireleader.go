package etcdapi

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// requiresLeader reports whether the client has set clientv3.WithRequireLeader on the request.
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

func (s *Server) hasLeader() bool { return s.cfg.Node.Glance().Leader != 0 }

// KnowsLeader reports whether this member knows a leader. Unlike hasLeader, it is true even on a follower whose disk has
// stalled. Such a follower can still forward lease renewals, which etcd's client always sends with WithRequireLeader.
func (s *Server) KnowsLeader() bool { return s.hasLeader() || s.cfg.Node.Status().Leader != 0 }

// isDisconnected reports whether this member is a follower that has lost its connections to the leader, or a leader
// that has lost its connections to a quorum.
func (s *Server) isDisconnected() bool {
	st := s.cfg.Node.Status()
	voters, lost := 0, 0
	for _, m := range st.Members {
		down := !m.Connected && m.Err != ""
		if m.ID == st.Leader && down {
			return true
		}
		if m.Role == cluster.Voter {
			voters++
			if down {
				lost++
			}
		}
	}
	return st.Leader == st.Self.ID && !st.Joint && lost > 0 && voters-lost <= voters/2
}

// awaitConnected delays a call while this member is disconnected but has not yet given up on its leader. A write
// forwarded now would have an unknown outcome. Waiting lets the call fail with "no leader" instead, which the client
// can safely retry on another member.
func (s *Server) awaitConnected(ctx context.Context) {
	interval := s.leaderCheckInterval() / checksPerTimeout
	for end := time.Now().Add(3 * s.cfg.ElectionTimeout); s.isDisconnected() && time.Now().Before(end); {
		if wait.Sleep(ctx, interval) != nil {
			return
		}
	}
}

// requireLeaderUnary returns an error if the client requires a leader and this member knows none. Otherwise it calls
// next, and cancels that call if the leader is lost. A write that may already be in the log then gets a timeout error.
func (s *Server) requireLeaderUnary(ctx context.Context, method string, req any, next func(context.Context) (any, error)) (any, error) {
	if !requiresLeader(ctx) {
		return next(ctx)
	}
	s.awaitConnected(ctx)
	if s.awaitLeader(ctx, method, s.hasLeader); !s.hasLeader() {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	rule := route.OfRPC(method, req)
	if rule.Permission == route.ByRequest && rule.State == route.AnyState {
		// The Lock and Election services use etcd's client library internally, so they can fail with its client-side
		// "no leader" error. Convert that error back to a gRPC status.
		resp, err := next(ctx)
		if errors.Is(err, rpctypes.ErrNoLeader) {
			err = rpctypes.ErrGRPCNoLeader
		}
		return resp, err
	}
	ctx, end := s.ledCalls.begin(ctx, s.leaderCheckInterval(), s.hasLeader)
	defer end()
	resp, err := next(ctx)
	if err != nil && lostLeader(ctx) && rule.Audit != route.Change {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	return resp, err
}

// requireLeaderStream is the interceptor for streams that require a leader. It rejects the stream if no leader is known
// after [Server.awaitLeader], and ends it if the leader is lost later.
func (s *Server) requireLeaderStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !requiresLeader(stream.Context()) || s.cfg.Exempt(info.FullMethod) {
		return next(srv, stream)
	}
	calls, hasLeader, renews := &s.ledCalls, s.hasLeader, info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName
	if renews {
		calls, hasLeader = &s.ledRenewals, s.KnowsLeader
	}
	s.awaitConnected(stream.Context())
	if s.awaitLeader(stream.Context(), info.FullMethod, hasLeader); !hasLeader() {
		return rpctypes.ErrGRPCNoLeader
	}
	ctx, end := calls.begin(stream.Context(), s.leaderCheckInterval(), hasLeader)
	defer end()
	var err error
	if !renews { // renewals don't wait for the applier
		err = s.waitUntilReady(ctx)
	}
	if err == nil {
		err = next(srv, StreamWithContext{stream, ctx})
	}
	if err != nil && lostLeader(ctx) {
		return rpctypes.ErrGRPCNoLeader
	}
	return err
}

// KeepWatches is an interceptor that rewords the error "no leader" for a watch stream that doesn't require a leader.
// After etcd's own text, etcd's Go client gives its watches up instead of resuming them.
func KeepWatches(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	err := next(srv, stream)
	ctx, isWatch := stream.Context(), info.FullMethod == pb.Watch_Watch_FullMethodName
	if isWatch && errors.Is(err, rpctypes.ErrGRPCNoLeader) && IsGoClient(ctx) && !requiresLeader(ctx) {
		return status.Error(codes.Unavailable, "muster: can't create a watch now: this member knows no leader")
	}
	return err
}

// firstLeaderTimeouts is how many election timeouts a call may wait on a member that has not seen a leader yet.
const firstLeaderTimeouts = 4

// awaitLeader waits until hasLeader returns true, but no longer than an election should take.
//
// When a leader crashes, its clients reconnect immediately, while the election is still in progress. A "no leader"
// error would end their watches for good, and make Kubernetes relist all objects.
//
// All calls share one deadline, so later calls fail immediately if the cluster has no quorum. The timeout starts when
// the leader is lost. On a member that has just started, it starts with the first call that has to wait.
func (s *Server) awaitLeader(ctx context.Context, method string, hasLeader func() bool) {
	if hasLeader() || !s.isMember() {
		return
	}
	ctx, cancel := s.WithHoldDeadline(ctx, method)
	defer cancel()
	done := func() bool {
		lost := s.cfg.Node.Glance().Leaderless
		return lost == 0 || lost >= maxLeaderless*s.leaderCheckInterval()
	}
	if !s.caughtUp.Load() {
		ctx, cancel = context.WithDeadline(ctx, s.firstLeaderDue())
		defer cancel()
		done = hasLeader
	}
	_ = s.await(ctx, done) // the caller checks again
}

func (s *Server) waitUntilReady(ctx context.Context) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	err := s.cfg.Ready(ctx)
	if err != nil && ctx.Err() != nil {
		return rpctypes.ErrGRPCTimeout
	}
	return s.toGRPC(err)
}

// StreamWithContext wraps a gRPC stream to replace its context.
type StreamWithContext struct {
	grpc.ServerStream
	Ctx context.Context
}

// Context implements grpc.ServerStream.
func (s StreamWithContext) Context() context.Context { return s.Ctx }

// lostLeader reports whether ctx, which comes from [ledCalls.begin], was cancelled because there is no leader.
func lostLeader(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), rpctypes.ErrGRPCNoLeader)
}

const (
	// checksPerTimeout is how many times per election timeout a member checks that it has a leader.
	checksPerTimeout = 4
	// maxLeaderless is the number of consecutive failed leader checks after which calls that require a leader are
	// canceled. Ten checks take 2.5 election timeouts, long enough for an election. Noticing the leader's loss takes up
	// to two more timeouts, so the calls end within five.
	maxLeaderless = 10
)

func (s *Server) leaderCheckInterval() time.Duration {
	return max(s.cfg.ElectionTimeout/checksPerTimeout, time.Millisecond)
}

// ledCalls is the set of open calls that require a leader. While any are open, a timer checks for leader loss.
type ledCalls struct {
	mu       sync.Mutex
	open     map[context.Context]context.CancelCauseFunc
	checking bool // check is scheduled
}

// begin registers a call that requires a leader. The returned context is cancelled when hasLeader has been false for
// too long. The caller must call end.
func (c *ledCalls) begin(ctx context.Context, interval time.Duration, hasLeader func() bool) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.checking {
		c.checking, c.open = true, map[context.Context]context.CancelCauseFunc{}
		time.AfterFunc(wait.UntilTick(interval), func() { c.check(0, interval, hasLeader) })
	}
	c.open[ctx] = cancel
	return ctx, func() {
		cancel(nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, ctx)
	}
}

// check cancels all calls if the cluster has had no leader for too long, and schedules the next check. The leaderless
// parameter counts the consecutive earlier checks that found no leader.
func (c *ledCalls) check(leaderless int, interval time.Duration, hasLeader func() bool) {
	if leaderless++; hasLeader() {
		leaderless = 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if leaderless >= maxLeaderless {
		for _, cancel := range c.open {
			cancel(rpctypes.ErrGRPCNoLeader)
		}
	}
	if c.checking = len(c.open) > 0; c.checking {
		time.AfterFunc(wait.UntilTick(interval), func() { c.check(leaderless, interval, hasLeader) })
	}
}
