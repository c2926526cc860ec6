package server

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// notSent makes etcd's Go client retry a request at its next endpoint, even if it is a write; see isSafeRetryMutableRPC
// in that client. Return it only for a request that had no effect.
//
// The other way to redirect clients, closing their connections, would also lock out the operator.
var notSent = status.Error(codes.Unavailable, "there is no connection available")

var errJoining = errors.New("it has not received the cluster's data yet")

// whyTrailer is the gRPC trailer that tells a client why it was redirected to another member.
const whyTrailer = "muster-why-bin"

// options returns the interceptors that redirect clients to other members while this one can't serve.
func (r *redirect) options() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(r.unary), grpc.ChainStreamInterceptor(r.stream)}
}

// keeps reports whether this member serves a request even while it redirects its clients to other members.
func (r *redirect) keeps(rule route.Redirect) bool {
	switch rule {
	case route.Keep:
		return true
	case route.KeepWithData:
		return r.s.node.Glance().Applied > 0
	case route.KeepWithLog:
		st := r.s.node.Status()
		return st.Applied > 0 && st.Leader != 0 && st.Committed >= r.due.Load()
	default:
		return false
	}
}

// refusal returns an error if this member must not serve a request because its data is wrong, even if no other member
// can serve it. Requests that inspect the member or save its data are always served.
//
// A member of an accidental second cluster refuses all other requests. That includes MemberList, because clients would
// take their endpoints from it. A member whose data differs from the majority's also serves logins, which the operator
// needs, and passes renewals of leases to the leader.
func (r *redirect) refusal(method string, rule route.Redirect) error {
	switch g := r.s.node.Glance(); {
	case g.Duplicate && (rule != route.Keep || method == pb.Cluster_MemberList_FullMethodName):
		return etcdapi.ErrDuplicate
	case rule == route.Keep, method == pb.Auth_Authenticate_FullMethodName, method == pb.Lease_LeaseKeepAlive_FullMethodName:
		return nil
	default:
		return r.s.services.Guard.Check(g.Self)
	}
}

// hasWrongData returns an error if this member refuses all requests for its data; see [redirect.refusal].
func (r *redirect) hasWrongData() error { return r.refusal("", route.SendAway) }

// refusingStream is a stream that sends no more messages once this member's data is known to be wrong.
type refusingStream struct {
	grpc.ServerStream
	refusal func() error
}

// SendMsg implements grpc.ServerStream.
func (s refusingStream) SendMsg(m any) error {
	if cause := s.refusal(); cause != nil {
		return cannotServe(cause)
	}
	return s.ServerStream.SendMsg(m)
}

func (r *redirect) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	rules := route.OfRPC(info.FullMethod, req)
	rule := rules.Redirect
	if cause := r.refusal(info.FullMethod, rule); cause != nil {
		return nil, sendAway(ctx, cause)
	}
	if !r.s.isCaughtUp() {
		r.holdWhileCatchingUp(ctx, rule)
	}
	if !r.keeps(rule) {
		if r.s.reserve.WillFill() { // the disk may be full before the next regular decision
			r.awaitVerdict(ctx)
		}
		if cause := r.verdict.Load().cause; cause != nil {
			return nil, sendAway(ctx, cause)
		}
	}
	resp, err := next(ctx, req)
	// The data may have been found wrong while the request waited. The node itself withholds the result of a write.
	if cause := r.refusal(info.FullMethod, rule); cause != nil && (rules.Audit != route.Change || hadNoEffect(err)) {
		return nil, sendAway(ctx, cause)
	}
	// etcd's Go client logs in before it resumes its watches. With a login token from a stopping member, it would wait
	// for the restart, and then lose the watches, because a restart forgets simple tokens.
	if info.FullMethod == pb.Auth_Authenticate_FullMethodName && r.s.stopping.Err() != nil && etcdapi.IsGoClient(ctx) {
		return nil, sendAway(ctx, muster.ErrStopped)
	}
	if err == nil || rule == route.Keep {
		return resp, err
	}
	if errors.Is(err, muster.ErrDiskFull) {
		r.awaitVerdict(ctx)
	}
	if cause := r.verdict.Load().cause; cause != nil && hadNoEffect(err) {
		return nil, sendAway(ctx, cause)
	}
	return resp, err
}

// hadNoEffect reports whether err shows that a request was refused before it was proposed.
func hadNoEffect(err error) bool {
	return errors.Is(err, muster.ErrDiskFull) || errors.Is(err, muster.ErrNotMember) ||
		errors.Is(err, muster.ErrStateDiffers) || errors.Is(err, rpctypes.ErrGRPCNoLeader)
}

// holdWhileCatchingUp delays a request on a newly started member until the member has caught up or decided to redirect
// its clients. The delay is needed because a write can't be redirected once it is proposed. It ends early if the rule
// allows a lagging member to serve the request.
func (r *redirect) holdWhileCatchingUp(ctx context.Context, rule route.Redirect) {
	limit := 2 * r.maxLag()
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/4*3)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !r.keeps(rule) && !r.s.isCaughtUp() && r.verdict.Load().cause == nil && r.s.stopping.Err() == nil {
		if r.s.node.Glance().Leader == 0 && !r.isJoining() || wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return
		}
	}
}

// isJoining reports whether the cluster exists, but this node has not received its data yet.
func (r *redirect) isJoining() bool {
	if r.s.node.Glance().ClusterID.IsZero() && r.clusterExists() {
		return true
	}
	g := r.s.node.Glance() // again, because clusterExists is also false if the node has just become a member
	return !g.ClusterID.IsZero() && g.Applied == 0 && g.Leader != g.Self
}

// awaitVerdict waits briefly for the decision on whether to redirect clients. It is called when the disk is full or
// nearly so.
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

// stream is an interceptor that refuses new streams while clients are redirected to other members. It also ends open
// watches, which would get no more events.
func (r *redirect) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	rule := route.OfRPC(info.FullMethod, nil).Redirect
	refusal := func() error { return r.refusal(info.FullMethod, rule) }
	if cause := refusal(); cause != nil {
		return refuseStream(stream, cannotServe(cause))
	}
	if rule == route.SendAway {
		stream = refusingStream{stream, refusal}
	}
	if r.keeps(rule) {
		err := next(srv, stream)
		cause := r.verdict.Load().cause
		if cause == nil || rule == route.Keep || !hadNoEffect(err) {
			return err
		}
		// A member that lags reports "no leader" if it can't check a new login token. Replace that error if there is a
		// leader, so that etcd's Go client retries the renewal. Pause first, because the client doesn't.
		if r.s.api.KnowsLeader() && wait.Sleep(stream.Context(), goClientPause) == nil {
			err = cannotServe(cause)
		}
		return refuseStream(stream, err)
	}
	v := r.verdict.Load()
	if v.cause != nil {
		return refuseStream(stream, cannotServe(v.cause))
	}
	if rule == route.KeepWithData && r.isJoining() { // a lease could expire before there is a verdict
		return refuseStream(stream, cannotServe(errJoining))
	}
	if !info.IsClientStream {
		return next(srv, stream)
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(v.replaced, func() {
		if r.awaitMove(ctx) && !r.keeps(rule) {
			cancel()
		}
	})()
	err := next(srv, etcdapi.StreamWithContext{ServerStream: stream, Ctx: ctx})
	// etcd's client doesn't retry a lease renewal after a timeout. So if the stream timed out while this node is still
	// joining, return an error that makes the client try another member.
	if rule == route.KeepWithData && status.Code(err) == codes.Unavailable && r.isJoining() {
		return cannotServe(errJoining)
	}
	if ctx.Err() == nil || stream.Context().Err() != nil {
		return err
	}
	if cause := r.verdict.Load().cause; cause != nil {
		return cannotServe(cause)
	}
	return cannotServe(errors.New("it was behind the others"))
}

// awaitMove blocks until it is time to end a stream so that its client moves to another member. It returns false if the
// stream's context ends first.
//
// It returns immediately for etcd's Go client, which reopens watches automatically. Other clients may not, so awaitMove
// first gives this member some time to recover.
func (r *redirect) awaitMove(ctx context.Context) bool {
	for !etcdapi.IsGoClient(ctx) && r.hasWrongData() == nil {
		v := r.verdict.Load()
		var lasted <-chan time.Time
		if v.cause != nil {
			lasted = time.After(5 * r.maxLag())
		}
		select {
		case <-v.replaced.Done():
		case <-lasted:
			return true
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// sendAway returns the error that makes a client retry its request on another member. Use it only if the request has
// had no effect.
func sendAway(ctx context.Context, cause error) error {
	if !etcdapi.IsGoClient(ctx) {
		return cannotServe(cause)
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(whyTrailer, cause.Error())) // it fails if the client has gone
	return notSent
}

// refuseStream returns err, the reason why a client must open its stream on another member. If etcd's Go client keeps
// coming back, refuseStream closes its connection.
func refuseStream(stream grpc.ServerStream, err error) error {
	if ctx := stream.Context(); etcdapi.IsGoClient(ctx) {
		listener.RefusedStream(ctx, etcdapi.LoginToken(ctx))
	}
	return err
}

func cannotServe(cause error) error {
	if errors.Is(cause, muster.ErrNotMember) {
		return cause
	}
	return status.Errorf(codes.Unavailable, "muster: this member can't serve now: %v; ask another endpoint", cause)
}
