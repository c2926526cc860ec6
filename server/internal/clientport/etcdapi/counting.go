package etcdapi

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/service/top"
)

// This file counts every connection and gRPC call in the per-client statistics, whatever its method and outcome.

// Activity returns the recorder of the per-client statistics that `muster top` shows.
func (s *Server) Activity() *top.Recorder { return s.recorder }

// CountUnknownMethods returns the gRPC option that counts the calls of methods that don't exist, for which gRPC runs no
// interceptors.
func (s *Server) CountUnknownMethods(exists func(method string) bool) grpc.ServerOption {
	return grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
		if !exists(info.FullMethodName) {
			s.countInvalid(ctx, info.FullMethodName, errors.New("unknown method"))
		}
		return ctx, nil
	})
}

// counted wraps the context of a gRPC call or HTTP request, and collects data for the per-client statistics.
type counted struct {
	context.Context //nolint:containedctx // it is a context itself
	gateway.Origin

	method   string
	start    time.Time
	call     *call         // set when the handler of a unary call has run
	hashTime time.Duration // spent on passwords
}

type countedKey struct{}

// Value implements context.Context.
func (c *counted) Value(key any) any {
	switch key.(type) {
	case countedKey:
		return c
	case gateway.OriginKey:
		return &c.Origin
	}
	return c.Context.Value(key)
}

// countedOf returns the [counted] value stored in ctx, or a new one if there is none.
func countedOf(ctx context.Context) *counted {
	if c, ok := ctx.Value(countedKey{}).(*counted); ok {
		return c
	}
	return &counted{start: time.Now()}
}

func (s *Server) newCounted(ctx context.Context, fullMethod string) *counted {
	method := fullMethod[strings.LastIndexByte(fullMethod, '/')+1:]
	return &counted{Context: ctx, Host: s.hostOf(ctx), method: method, start: time.Now()}
}

// entry returns a statistics entry that identifies the call's client, with all counters at zero.
func (c *counted) entry(user string) top.Entry {
	return top.Entry{Client: top.Client{User: user, Host: c.Host}, Action: top.Action{Method: c.method}}
}

// clientConn is implemented by the local address of each connection to the client port.
type clientConn interface {
	Remote() string
	RemoteHost() string
}

// hostOf returns the host of the client that sent the current request.
func (s *Server) hostOf(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		if conn, ok := p.LocalAddr.(clientConn); ok {
			return conn.RemoteHost()
		}
	}
	if o := gateway.ReceivedOrigin(ctx); o != nil {
		return o.Host
	}
	return s.client(ctx).Host()
}

// CountUnary is the interceptor that counts unary calls in the per-client statistics.
func (s *Server) CountUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	c := s.newCounted(ctx, info.FullMethod)
	resp, err := next(c, req)
	s.countUnary(ctx, c, req, resp, err)
	return resp, err
}

// countUnary records a call that has ended. It is a separate function to keep the stacks of waiting calls small.
func (s *Server) countUnary(ctx context.Context, c *counted, req, resp any, err error) {
	took := time.Since(c.start)
	e, result := c.entry(""), resp
	if c.call != nil { // resp may be encoded already
		e, result = c.call.entry(), c.call.resp
	}
	if login, ok := req.(*pb.AuthenticateRequest); ok && err == nil {
		e.User = login.GetName()
	} else if e.User == "" {
		e.User = s.User(ctx)
	}
	if lease, ok := result.(*pb.LeaseGrantResponse); ok && lease != nil {
		s.recorder.HoldLease(e.Client, lease.GetID())
	}
	e.Amounts[top.Calls] = 1
	addError(&e, err)
	e.Amounts[top.ReadTime] += float64(c.hashTime)
	addRequest(&e, req, result, took)
	s.recorder.Record(&e, took)
}

// countInvalid counts a call that fails before it reaches the interceptors.
func (s *Server) countInvalid(ctx context.Context, method string, err error) {
	e := s.newCounted(ctx, method).entry("")
	e.Amounts[top.Calls] = 1
	addError(&e, err)
	s.recorder.Record(&e, 0)
}

// countUnread counts the size of a request that is too large to be read.
func (s *Server) countUnread(ctx context.Context, bytes int64) {
	method, _ := grpc.Method(ctx)
	e := s.newCounted(ctx, method).entry("")
	e.Amounts[top.Bytes] = float64(min(bytes, int64(s.MaxMessageBytes())))
	s.recorder.Record(&e, 0)
}

// addError counts err as a failed or a refused request in the statistics entry e, unless err is nil.
func addError(e *top.Entry, err error) {
	if err == nil {
		return
	}
	st := status.Convert(err)
	e.Cause = st.Message()
	for _, origin := range []string{"etcdserver: ", "mvcc: ", "muster: ", "grpc: "} {
		e.Cause = strings.TrimPrefix(e.Cause, origin)
	}
	is := func(target error) bool { return st.Message() == target.Error() } // as etcd's client recognizes them
	switch code := st.Code(); {
	case code == codes.ResourceExhausted, code == codes.PermissionDenied, code == codes.Unauthenticated,
		is(rpctypes.ErrUserEmpty), is(rpctypes.ErrAuthFailed), is(rpctypes.ErrRequestTooLarge), is(rpctypes.ErrTooManyOps):
		e.Amounts[top.Refusals]++
	default:
		e.Amounts[top.Failures]++
		e.Unserved = code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled ||
			errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	}
}

// CountStream is like [Server.CountUnary] for streams.
func (s *Server) CountStream(srv any, inner grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	c := s.newCounted(inner.Context(), info.FullMethod)
	stream := &countedStream{ServerStream: inner, server: s, counted: c, user: s.User(c), many: info.IsClientStream}
	defer s.recorder.Hold(top.Client{User: stream.user, Host: c.Host}, top.Action{Method: c.method}, top.Streams).Release()
	stream.record(func(e *top.Entry) { e.Amounts[top.Calls] = 1 })
	err := next(srv, stream)
	stream.record(func(e *top.Entry) {
		if c.Err() == nil { // otherwise the client has ended the stream
			addError(e, err)
		}
		addRequest(e, stream.request, nil, time.Since(c.start))
	})
	return err
}

// countedStream counts the messages of a stream.
type countedStream struct {
	grpc.ServerStream
	server  *Server
	counted *counted
	user    string
	many    bool // the client may send many requests, each of which counts as a call
	request any  // the only request, unless many is set
}

// record adds an entry for the stream to the per-client statistics. fill sets the entry's counters.
func (s *countedStream) record(fill func(*top.Entry)) {
	e := s.counted.entry(s.user)
	fill(&e)
	s.server.recorder.Record(&e, time.Since(s.counted.start))
}

// Context implements grpc.ServerStream.
func (s *countedStream) Context() context.Context { return s.counted }

// RecvMsg implements grpc.ServerStream.
func (s *countedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if !s.many {
		s.request = m
		return nil
	}
	e := s.counted.entry(s.user)
	e.Amounts[top.Calls] = 1
	if r, ok := m.(*pb.WatchRequest); ok {
		e.SetKey(recordedKey(r.GetCreateRequest().GetKey(), r.GetCreateRequest().GetRangeEnd()))
	}
	s.server.recorder.Record(&e, 0)
	return nil
}

// SendMsg implements grpc.ServerStream.
func (s *countedStream) SendMsg(m any) error {
	if renewal, ok := m.(*pb.LeaseKeepAliveResponse); ok && renewal.GetTTL() <= 0 {
		s.record(func(e *top.Entry) { addError(e, rpctypes.ErrGRPCLeaseNotFound) })
	} else if n := responseBytes(m); n > 0 {
		s.record(func(e *top.Entry) { e.Amounts[top.Bytes] = float64(n) })
	}
	return s.ServerStream.SendMsg(m)
}

// countWatchError counts a watch that fails while its stream continues.
func (s *Server) countWatchError(ctx context.Context, key, end []byte, err error) {
	e := countedOf(ctx).entry(s.User(ctx))
	e.SetKey(recordedKey(key, end))
	addError(&e, err)
	s.recorder.Record(&e, 0)
}

// CountConnection records an open connection from host, and returns a function to call when it closes. That function
// takes the error, if any, that ended the connection before its first request.
func (s *Server) CountConnection(host string) (closed func(error)) {
	client := top.Client{Host: host}
	s.recorder.Record(&top.Entry{Client: client, Amounts: top.Amounts{top.Connects: 1}}, 0)
	held := s.recorder.Hold(client, top.Action{}, top.Connections)
	return func(err error) {
		held.Release()
		if err != nil && !errors.Is(err, io.EOF) { // the probe of a load balancer sends nothing
			failed := top.Action{Cause: "the TLS or HTTP/2 handshake has failed"}
			s.recorder.Record(&top.Entry{Client: client, Action: failed, Amounts: top.Amounts{top.Failures: 1}}, 0)
		}
	}
}

// accountSource implements top.Source.
type accountSource struct{ *Server }

// HasLease implements top.Source.
func (s accountSource) HasLease(id int64) bool {
	_, ok := s.cfg.Store.Lease(id)
	return ok
}

// EachInFlight implements top.Source.
func (s accountSource) EachInFlight(visit func(top.Client, int64)) {
	add := func(user string, conn budget.Conn, bytes int64) {
		if conn, ok := conn.(clientConn); ok {
			visit(top.Client{User: user, Host: conn.RemoteHost()}, bytes)
		}
	}
	s.cfg.Intake.Each(func(conn budget.Conn, bytes int64) { add("", conn, bytes) })
	s.cfg.Budget.Each(func(r budget.Request, bytes int64) { add(r.User, r.Conn, bytes) })
}
