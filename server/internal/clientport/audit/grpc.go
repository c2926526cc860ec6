package audit

import (
	"cmp"
	"context"
	"errors"
	"path"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// call is a gRPC call in flight.
type call struct {
	log     *Log
	ctx     context.Context
	method  string
	class   route.Audit
	user    string // looked up at the start, because the call may invalidate the user's token
	handled bool   // the call is unary, and has reached its handler
}

type callKey struct{}

func (l *Log) newCall(ctx context.Context, method string, req any) call {
	c := call{log: l, ctx: ctx, method: method, class: route.OfRPC(method, req).Audit}
	if l.wants(c.class, succeeded) {
		c.user = l.cfg.User(ctx)
	}
	return c
}

// record writes an audit record for one request of the gRPC call. req and resp may be nil.
func (c *call) record(res result, req, resp any, err error) {
	if !c.log.wants(c.class, res) {
		return
	}
	from, ok := senderOf(c.ctx)
	if !ok {
		return
	}
	e := entry{sender: from, action: path.Base(c.method), class: c.class, result: res}
	if login, ok := req.(*pb.AuthenticateRequest); ok {
		if err == nil {
			e.user = login.GetName()
		}
	} else if e.user = c.user; e.user == "" {
		e.user = c.log.cfg.User(c.ctx) // this member may have learned of the token during the call
	}
	if err != nil {
		e.err, resp = status.Convert(err).Message(), nil
	}
	c.log.record(e, func(r *recordBuilder) { r.describe(req, resp) })
}

// Unary is the interceptor that records the unary calls that are refused. [Handled] records the others.
func (l *Log) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if l.cfg.Exempt(info.FullMethod) {
		resp, err := next(ctx, req)
		l.programCall(ctx, info.FullMethod, err)
		return resp, err
	}
	c := l.newCall(ctx, info.FullMethod, req)
	resp, err := next(context.WithValue(ctx, callKey{}, &c), req)
	if !c.handled {
		c.record(resultOf(err, false), req, nil, err)
	}
	return resp, err
}

// programCall writes an audit record for a call to a gRPC service that the embedding program has added, but only if
// the caller was refused access. The record has the error's code and omits its text, which that program may have
// written.
func (l *Log) programCall(ctx context.Context, method string, err error) {
	if res := resultOf(err, false); l.wants(route.Routine, res) {
		from, _ := senderOf(ctx)
		l.record(entry{sender: from, action: method, class: route.Routine, result: res, err: status.Code(err).String()}, func(*recordBuilder) {})
	}
}

// Handled records a unary call whose handler has returned, unless there is no audit log.
func Handled(ctx context.Context, req, resp any, err error) {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		c.handled = true
		c.record(resultOf(err, c.class == route.Change), req, resp, err)
	}
}

// stream writes audit records for the requests of a streaming call. It relies on responses being in request order.
type stream struct {
	grpc.ServerStream
	call

	mu       sync.Mutex
	pending  []any // the requests without a response, oldest first
	received bool
}

// Stream is the interceptor that records the requests of streams.
func (l *Log) Stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if l.cfg.Exempt(info.FullMethod) {
		err := next(srv, ss)
		l.programCall(ss.Context(), info.FullMethod, err)
		return err
	}
	s := &stream{ServerStream: ss, call: l.newCall(ss.Context(), info.FullMethod, nil)}
	err := next(srv, s)
	s.end(err)
	return err
}

// RecvMsg implements grpc.ServerStream.
func (s *stream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch req := m.(type) {
	case *pb.WatchRequest:
		if create := req.GetCreateRequest(); create != nil {
			s.pending = append(s.pending, create)
		}
	case *pb.LeaseKeepAliveRequest, *pb.RangeRequest:
		s.pending = append(s.pending, req)
	default:
		if !s.received {
			s.pending = append(s.pending, req)
			s.record(started, req, nil, nil)
		}
	}
	s.received = true
	return nil
}

// SendMsg implements grpc.ServerStream.
func (s *stream) SendMsg(m any) error {
	switch resp := m.(type) {
	case *pb.WatchResponse:
		if resp.GetCreated() {
			err := watchError(resp)
			s.record(resultOf(err, false), s.takeRequest(), resp, err)
		}
	case *pb.LeaseKeepAliveResponse:
		s.takeRequest()
	}
	return s.ServerStream.SendMsg(m)
}

// takeRequest removes the oldest pending request and returns it, or nil.
func (s *stream) takeRequest() (req any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) > 0 {
		req, s.pending[0], s.pending = s.pending[0], nil, s.pending[1:]
	}
	return req
}

// watchError returns the error that prevented a watch from being created, or nil. resp carries only the error's text.
func watchError(resp *pb.WatchResponse) error {
	if !resp.GetCanceled() {
		return nil
	}
	for _, r := range refusals {
		if resp.GetCancelReason() == r.err.Error() {
			return r.err
		}
	}
	return errors.New(resp.GetCancelReason())
}

// end is called when the stream's handler returns err. It writes an audit record for the request that was being served,
// or for the refusal of the stream itself.
func (s *stream) end(err error) {
	req := s.takeRequest()
	s.mu.Lock()
	defer s.mu.Unlock()
	// The handler may hide the error of an internal call: as in etcd, Observe returns nil if the caller may not read the
	// election.
	err = cmp.Or(err, gateway.OriginOf(s.ctx).LastError())
	if s.method == observeMethod && s.received && s.ctx.Err() != nil {
		err = nil // Observe normally ends when its caller cancels it
	}
	if req != nil || !s.received && err != nil && s.ctx.Err() == nil {
		s.record(resultOf(err, s.class == route.Change), req, nil, err)
	}
}
