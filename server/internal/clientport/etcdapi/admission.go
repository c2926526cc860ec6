package etcdapi

import (
	"cmp"
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/audit"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// This file carries out what admit.go decides, for unary calls, streams and HTTP requests.

// requestKind says how a request has reached [Server.decide].
type requestKind byte

const (
	unaryCall   requestKind = iota
	streamCall              // a gRPC call with several requests or responses
	httpRequest             // to a route that doesn't become a gRPC call
	userLookup              // the gate needs the users in order to check a caller
)

// admission is the state of one request, from its arrival until it ends.
type admission struct {
	ctx         context.Context //nolint:containedctx // Server.armCancel replaces it
	kind        requestKind
	method      string // of a gRPC call
	req         any    // nil for a stream whose request has not been received
	rule        route.Rule
	exempt      bool // the method belongs to the embedding program
	needsLeader bool // the client has set clientv3.WithRequireLeader

	since         time.Time // when the request arrived, or when the node joined a cluster if that was later
	joined        bool      // the node has joined a cluster while the request waited
	unknownCaller bool      // the gate couldn't accept the caller before the node had joined
	callerChecked bool      // the gate has accepted the caller
	askedLeader   bool      // Server.catchUp has succeeded
	cancelArmed   bool      // Server.armCancel was called

	// These fields hold what end releases.
	releaseStream, stopLeaderCheck, stopRedirectCheck func()
}

func (s *Server) newAdmission(ctx context.Context, kind requestKind, method string, req any) *admission {
	exempt := s.cfg.Exempt(method)
	return &admission{
		ctx: ctx, kind: kind, method: method, req: req, rule: route.OfRPC(method, req), since: time.Now(),
		exempt: exempt, needsLeader: !exempt && requiresLeader(ctx),
	}
}

// end releases what the call has held since its admission.
func (a *admission) end() {
	for _, release := range [...]func(){a.stopLeaderCheck, a.stopRedirectCheck, a.releaseStream} {
		if release != nil {
			release()
		}
	}
}

func (a *admission) isRPC() bool     { return a.kind == unaryCall || a.kind == streamCall }
func (a *admission) isRenewal() bool { return a.method == pb.Lease_LeaseKeepAlive_FullMethodName }

// needsNoCluster reports whether the call is for health checks, reflection or a service of the embedding program.
func (a *admission) needsNoCluster() bool { return a.exempt || strings.HasPrefix(a.method, "/grpc.") }

// capWait returns limit, or three quarters of the client's timeout if that is less. It limits a wait after which the call
// is still served.
func (a *admission) capWait(limit time.Duration) time.Duration {
	if deadline, ok := a.ctx.Deadline(); ok {
		return min(limit, deadline.Sub(a.since)/4*3)
	}
	return limit
}

// timeToRefuse returns how much longer a call may wait before it is refused, so that the refusal arrives in time. Without a
// deadline, only Status is limited: it must respond in order to explain why the node has not joined.
func (s *Server) timeToRefuse(a *admission) time.Duration {
	if deadline, ok := holdDeadline(a.ctx, a.since); ok {
		return time.Until(deadline)
	}
	if a.method == pb.Maintenance_Status_FullMethodName {
		return s.cfg.RequestTimeout - time.Since(a.since)
	}
	return wait.NoTimeout
}

// await carries out the decisions of [Server.decide]. It returns nil when the request may be served.
func (s *Server) await(a *admission) (err error) {
	for m := s.memberState(a.needsLeader); err == nil; {
		wasInCluster := m.inCluster
		switch d := s.decide(&m, a); {
		case d.wait > 0:
			m, err = s.state.AwaitChange(a.ctx, d.wait, m)
			err = s.toGRPC(err)
		case d.err != nil:
			return d.err
		case d.checkCaller:
			err = s.Gate.AdmitCall(a.ctx, a.method)
			if a.callerChecked = err == nil; s.Gate != nil { // it may have waited
				m = s.memberState(a.needsLeader)
			}
		case d.catchUp:
			s.armCancel(&m, a)
			err = s.toGRPC(s.catchUp(a.ctx, a.rule.State))
			m, a.askedLeader = s.memberState(a.needsLeader), true
		default:
			s.armCancel(&m, a)
			return nil
		}
		if m.inCluster && !wasInCluster {
			a.joined, a.since = true, time.Now()
		}
	}
	return err
}

// awaitState waits until this member can serve a request that is no gRPC call. It returns etcd's errors.
func (s *Server) awaitState(ctx context.Context, kind requestKind, rule route.Rule) error {
	return s.await(&admission{ctx: ctx, kind: kind, rule: rule, since: time.Now()})
}

// armCancel replaces the context of a call by one that is canceled when this member can no longer serve the call. That
// happens if the call requires a leader and the leader is lost, or if it is a watch and the member sends its clients away.
func (s *Server) armCancel(m *memberState, a *admission) {
	if a.cancelArmed {
		return
	}
	a.cancelArmed = true
	if a.method == pb.Watch_Watch_FullMethodName {
		ctx, cancel := context.WithCancelCause(a.ctx)
		stop := context.AfterFunc(m.RedirectChanged, func() { cancel(s.awaitMove(ctx)) })
		a.ctx, a.stopRedirectCheck = ctx, func() { stop(); cancel(nil) }
	}
	switch {
	case !a.needsLeader:
	case a.isRenewal():
		a.ctx, a.stopLeaderCheck = s.ledRenewals.begin(a.ctx, s.leaderCheckInterval(), s.knowsLeader)
	case a.kind == unaryCall && a.rule.Permission == route.ByRequest && a.rule.State == route.AnyState:
		// A call of the Lock or Election service makes calls of its own, which require a leader.
	default:
		a.ctx, a.stopLeaderCheck = s.ledCalls.begin(a.ctx, s.leaderCheckInterval(), s.hasLeader)
	}
}

// AdmitUnary is the interceptor that admits unary calls.
func (s *Server) AdmitUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	a := s.newAdmission(ctx, unaryCall, info.FullMethod, req)
	defer a.end()
	switch err = s.admit(a); {
	case err != nil:
	case a.exempt:
		resp, err = next(a.ctx, req)
	default:
		resp, err = s.handleUnary(a.ctx, req, func(ctx context.Context, req any) (any, error) {
			resp, err := next(ctx, req)
			if a.rule.Audit == route.Read { // the read may have waited until the certificate was revoked
				err = cmp.Or(s.Gate.Confirm(ctx, a.rule), err)
			}
			audit.Handled(ctx, req, resp, err) // before handleUnary encodes a large response
			return resp, err
		})
	}
	if err = s.review(a, err); err != nil {
		return nil, a.clientError(err)
	}
	return resp, nil
}

// AdmitStream is the interceptor that admits streams.
func (s *Server) AdmitStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	a := s.newAdmission(stream.Context(), streamCall, info.FullMethod, nil)
	defer a.end()
	admitted := &admittedStream{ServerStream: stream, server: s, admission: a, oneRequest: !info.IsClientStream}
	err := s.admit(a)
	if err == nil && a.rule.Permission == route.Root && !a.exempt { // the handlers of other streams check keys
		admitted.root = &permission{server: s, may: (*kv.Auth).MayAdminister}
		err = admitted.root.check(a.ctx) // now, because the login token may expire before the first message
	}
	if err == nil {
		err = next(srv, admitted)
	}
	return a.clientError(s.review(a, err))
}

// admittedStream is a stream that ends when it would no longer be admitted. Only one goroutine may send at a time.
type admittedStream struct {
	grpc.ServerStream
	server     *Server
	admission  *admission
	oneRequest bool
	root       *permission // nil unless the method needs the role root
}

// Context implements grpc.ServerStream.
func (s *admittedStream) Context() context.Context { return s.admission.ctx }

// RecvMsg implements grpc.ServerStream. It admits a stream again when its only request arrives. A client could otherwise
// open the stream early, and send the request after losing the permission.
func (s *admittedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil || !s.oneRequest {
		return err
	}
	a := s.admission
	a.req, a.since, a.joined, a.askedLeader = m, time.Now(), false, false
	if err := s.server.await(a); err != nil {
		return err
	}
	return s.server.authorize(a)
}

// SendMsg implements grpc.ServerStream.
func (s *admittedStream) SendMsg(m any) error {
	a := s.admission
	if a.rule.Redirect == route.SendAway {
		if cause := s.server.WrongData(a.method, route.SendAway); cause != nil {
			return redirectError{cause}
		}
	}
	if s.root != nil {
		if err := s.root.check(a.ctx); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}
