package server

import (
	"context"
	"errors"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
)

// notSent is the only error after which etcd's Go client repeats a write, at its next endpoint; see
// isSafeRetryMutableRPC there. It must be returned only for a request that had no effect.
//
// Closing the connections would move the clients too, but would also lock out the operator.
var notSent = status.Error(codes.Unavailable, "there is no connection available")

// whyTrailer is the trailer in which a client that gets notSent finds the cause.
const whyTrailer = "muster-why-bin"

// options returns the interceptors that send clients away.
func (r *redirect) options() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(r.unary), grpc.ChainStreamInterceptor(r.stream)}
}

// anyMemberServes reports whether another member would give the same response. Requests about this member, and those
// with which an operator repairs a cluster, are never sent away.
func (r *redirect) anyMemberServes(method string, req any) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	switch service {
	case pb.KV_ServiceDesc.ServiceName:
		get, ok := req.(*pb.RangeRequest)
		return !ok || !get.GetSerializable() || r.s.node.Glance().Applied == 0
	case pb.Lease_ServiceDesc.ServiceName, pb.Watch_ServiceDesc.ServiceName, pb.Auth_ServiceDesc.ServiceName,
		"v3lockpb.Lock", "v3electionpb.Election":
		return true
	}
	return method == pb.Maintenance_Alarm_FullMethodName
}

func (r *redirect) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	needsApplier := r.anyMemberServes(info.FullMethod, req) && !r.servesWithoutApplier(info.FullMethod)
	if !r.s.isCaughtUp() && needsApplier {
		r.holdWhileCatchingUp(ctx)
	}
	if cause := r.verdict.Load().cause; cause != nil && needsApplier {
		return nil, sendAway(ctx, cause)
	}
	resp, err := next(ctx, req)
	if err == nil || !r.anyMemberServes(info.FullMethod, req) {
		return resp, err
	}
	if errors.Is(err, muster.ErrDiskFull) {
		r.awaitVerdict(ctx)
	}
	noEffect := errors.Is(err, muster.ErrDiskFull) || errors.Is(err, muster.ErrNotMember) || errors.Is(err, rpctypes.ErrGRPCNoLeader)
	if cause := r.verdict.Load().cause; cause != nil && noEffect {
		return nil, sendAway(ctx, cause)
	}
	return resp, err
}

// servesWithoutApplier reports whether this member can serve a request that belongs to renewing a lease, even while its
// store is behind. A login needs only a recent log, and the leader answers TimeToLive.
func (r *redirect) servesWithoutApplier(method string) bool {
	switch method {
	case pb.Auth_Authenticate_FullMethodName:
		st := r.s.node.Status()
		return st.Applied > 0 && st.Leader != 0 && st.Committed >= r.due.Load()
	case pb.Lease_LeaseTimeToLive_FullMethodName:
		return r.s.node.Glance().Applied > 0
	}
	return false
}

// holdWhileCatchingUp delays a request until it is known whether a member that has just started is far behind. A write
// can't be sent away once it is proposed.
func (r *redirect) holdWhileCatchingUp(ctx context.Context) {
	limit := 2 * r.maxLag()
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/4*3)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !r.s.isCaughtUp() && r.verdict.Load().cause == nil && r.s.stopping.Err() == nil {
		if r.s.node.Glance().Leader == 0 && !r.isJoining() || wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return
		}
	}
}

// isJoining reports whether this node has no data of a cluster that exists.
func (r *redirect) isJoining() bool {
	g := r.s.node.Glance()
	if g.ClusterID.IsZero() {
		return r.clusterExists()
	}
	return g.Applied == 0 && g.Leader != g.Self
}

// awaitVerdict gives a member whose disk has just become full the time to find another member that serves.
func (r *redirect) awaitVerdict(ctx context.Context) {
	v := r.verdict.Load()
	if v.cause != nil || len(r.s.node.Status().Members) < 2 {
		return
	}
	wait.Notify(r.wake)
	select {
	case <-v.replaced.Done():
	case <-ctx.Done():
	case <-time.After(r.maxLag() / 4):
	}
}

// stream refuses new streams while clients are sent away, and ends the watches, which would get no more events.
func (r *redirect) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	// A member that has any state forwards renewals without its disk and its applier.
	renews := func() bool {
		return info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName && r.s.node.Glance().Applied > 0
	}
	if !r.anyMemberServes(info.FullMethod, nil) || renews() {
		return next(srv, stream)
	}
	v := r.verdict.Load()
	if v.cause != nil {
		return cannotServe(v.cause)
	}
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName && r.isJoining() { // a lease can't wait for the verdict
		return cannotServe(errors.New("it has not received the cluster's data yet"))
	}
	if !info.IsClientStream {
		return next(srv, stream)
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(v.replaced, func() {
		if !renews() {
			cancel()
		}
	})()
	err := next(srv, streamWithContext{stream, ctx})
	if ctx.Err() == nil || stream.Context().Err() != nil {
		return err
	}
	if cause := r.verdict.Load().cause; cause != nil {
		return cannotServe(cause)
	}
	return cannotServe(errors.New("it was behind the others"))
}

type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context //nolint:containedctx // replaces that of the stream
}

// Context implements grpc.ServerStream.
func (s streamWithContext) Context() context.Context { return s.ctx }

// sendAway returns the error that makes the caller of a request without effect try another member.
func sendAway(ctx context.Context, cause error) error {
	if len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) == 0 {
		return cannotServe(cause) // not etcd's Go client
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(whyTrailer, cause.Error())) // it fails if the client has gone
	return notSent
}

func cannotServe(cause error) error {
	if errors.Is(cause, muster.ErrNotMember) {
		return cause
	}
	return status.Errorf(codes.Unavailable, "muster: this member can't serve now: %v; ask another endpoint", cause)
}
