package etcdapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// This file receives requests. Under load, a request waits in these stages, in this order. Each stage is a
// fair queue: flows (one client's requests for one key prefix) take turns, and a flow's oldest request goes first.
//
//	stage              which requests                   wait for            code
//	1. receive         above 32 KiB                     memory, unread      Server.receive, budget.Intake
//	                   with more than 64 elements       memory, undecoded   Server.decode, budget.Intake
//	2. response        with a response above 32 KiB     memory              Server.fit, budget.Budget
//	3. scan            ranges                           a processor         inTurn, budget.Slots
//	4. propose         writes                           room in the log     node.backlog, fair.Window
//
// A large JSON request waits for memory in the gateway instead of in stage 1, and then for a processor to decode it.
//
// Overload is reported as etcd's "too many requests", which no client mistakes for a dead server. Stage 1
// refuses a request that would exhaust the memory. Stages 1 and 4 refuse one that has too little time left to finish.
// Stage 1 also enforces the limits on the elements of a request; see limits.go.
// Between stages 1 and 2 come the checks that don't depend on the load; see admit.go.

// copies is how many copies of a request are in memory while it is served: the decoded message, and the Raft command
// that is encoded from it.
const copies = 2

// messageKind says how a received message uses the memory of [Config.Intake].
type messageKind int

const (
	briefCall   messageKind = iota // the request of a unary call, which keeps the memory until the call ends
	lastingCall                    // the only request of a call that may last; it needs the memory only to be received
	inStream                       // like lastingCall, but further messages may follow
)

// withIntake returns a copy of a gRPC service whose unary methods reserve memory before they receive a request. An
// interceptor can't do that, because it runs only after the request has been received.
func (s *Server) withIntake(desc grpc.ServiceDesc, kind messageKind) *grpc.ServiceDesc {
	desc.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, chain grpc.UnaryServerInterceptor) (any, error) {
			if s.unaryCalls.Add(1) <= maxGrownStacks {
				growStack()
			}
			defer s.unaryCalls.Add(-1)
			var inbound budget.Inbound
			var refusal error
			defer inbound.End()
			return m.Handler(srv, ctx, func(req any) (err error) {
				if refusal, err = s.receive(ctx, &inbound, kind, decode, req.(proto.Message)); err != nil {
					s.countInvalid(ctx, m.MethodName, err)
				}
				if kind != briefCall {
					inbound.End()
				}
				return err
			}, func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				if refusal != nil {
					ctx = context.WithValue(ctx, refusalKey{}, refusal)
				}
				return chain(ctx, req, info, next)
			})
		}
	}
	return &desc
}

// maxGrownStacks is the maximum number of concurrent calls that get a large stack in advance. Large stacks for
// thousands of waiting calls would waste much memory.
const maxGrownStacks = 32

// growStack enlarges the goroutine's stack to the 16 KiB that most calls need. The garbage collector shrinks the stacks
// of gRPC's idle workers, and regrowing a stack in several steps, deep in a call, costs many times as much as growing
// it once here.
//
//go:noinline
func growStack() {
	var frame [8 << 10]byte
	runtime.KeepAlive(&frame)
}

// Registrar returns a registrar for further services of the same gRPC server. Their requests are limited like those of
// etcd's services, but hold memory only while they are received, because a call such as Lock may wait for ever.
func (s *Server) Registrar(r grpc.ServiceRegistrar) grpc.ServiceRegistrar { return registrar{s, r} }

type registrar struct {
	server *Server
	next   grpc.ServiceRegistrar
}

// RegisterService implements grpc.ServiceRegistrar.
func (r registrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	r.next.RegisterService(r.server.withIntake(*desc, lastingCall), impl)
}

// ReceiveStream is an interceptor that applies stage 1 to each message of a stream. It reads from gRPC's transport, so
// it must be the first interceptor: it would bypass the RecvMsg of an earlier one.
func (s *Server) ReceiveStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	switch {
	case s.cfg.Exempt(info.FullMethod):
		return next(srv, stream)
	case info.IsClientStream:
		return next(srv, &intakeStream{stream, s, inStream})
	}
	return next(srv, &intakeStream{stream, s, lastingCall})
}

type intakeStream struct {
	grpc.ServerStream
	server *Server
	kind   messageKind
}

// RecvMsg implements grpc.ServerStream.
func (s *intakeStream) RecvMsg(m any) error {
	var inbound budget.Inbound
	defer inbound.End()
	refusal, err := s.server.receive(s.Context(), &inbound, s.kind, s.ServerStream.RecvMsg, m.(proto.Message))
	return cmp.Or(err, refusal)
}

// refusalKey is the context key of the error with which Server.receive has refused a unary call; see [Server.admit].
type refusalKey struct{}

// transportStream has grpc-go's internal methods for reading a message. The public API can't report a request's size
// before receiving all of it. If a stream lacks these methods, its request is received without waiting for memory.
type transportStream interface {
	RecvCompress() string
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// receive reserves memory for a request, waiting if necessary, and then reads the request into req. The inbound
// parameter holds the reservation, and decode is gRPC's decoder. A non-nil refusal rejects the request.
func (s *Server) receive(
	ctx context.Context, inbound *budget.Inbound, kind messageKind, decode func(any) error, req proto.Message,
) (refusal, err error) {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	if !ok || stream.RecvCompress() != "" && stream.RecvCompress() != encoding.Identity { // the size is not known yet
		raw := new(emptypb.Empty) // keeps all fields encoded, as unknown ones
		if err := decode(raw); err != nil {
			return nil, err
		}
		encoded := raw.ProtoReflect().GetUnknown()
		if refusal = s.begin(ctx, inbound, kind, int64(len(encoded))); refusal != nil {
			return refusal, nil
		}
		return s.decode(ctx, inbound, encoded, req)
	}
	size, err := s.readSize(stream, kind)
	if err != nil {
		if size > 0 || kind != inStream {
			s.countUnread(ctx, size)
		}
		return nil, err
	}
	// The JSON gateway's requests don't wait: they are in memory already, and all its clients share one connection.
	if size <= budget.Small || s.cfg.Relay(ctx) != nil {
		overload := s.begin(ctx, inbound, kind, size)
		if overload != nil { // the request is decoded only for the audit log and the statistics, and must not wait
			inbound.End()
		}
		refusal, err = s.readMessage(ctx, inbound, stream, kind, size, req)
		return cmp.Or(overload, refusal), err
	}
	client := s.client(ctx)
	if !inbound.Begin(s.cfg.Intake, client.Conn, min(size, s.StreamWindow())) {
		return s.overloaded(ctx, outOfMemory), nil
	}
	limited, cancel := withHoldDeadline(ctx)
	defer cancel()
	began := time.Now()
	received, err := inbound.Reserve(limited, client.Flow("", nil), copies*size)
	if err == nil {
		defer received(copies * size)
	}
	// Refuse the request if it has spent more than half of its timeout waiting for memory, and another request was
	// refused meanwhile, which indicates overload. Without this rule, each request in a sustained overload would get
	// memory just before its deadline, and then time out.
	deadline, hasDeadline := ctx.Deadline()
	waited, refusedAt := time.Since(began), time.Unix(0, s.refusedAt.Load())
	switch {
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err(), nil
	case err != nil || hasDeadline && time.Until(deadline) < waited && refusedAt.After(began):
		return s.overloaded(ctx, noTimeLeft), nil
	case min(waited, s.cfg.Node.Glance().Leaderless) > s.cfg.RequestTimeout/2: // without a leader, it would time out too
		return rpctypes.ErrGRPCTimeout, nil
	}
	return s.readMessage(ctx, inbound, stream, kind, size, req)
}

const (
	outOfMemory     = "the requests in flight would exhaust the memory"
	noTimeLeft      = "the request has waited for memory, and has too little time left"
	minElementBytes = 2 // the size of an empty message in a list
)

// begin charges the memory of a message that doesn't wait for memory, or returns the error for an overload. An overload
// never ends a stream or a lasting call because of a small message, such as the renewal of a lease.
func (s *Server) begin(ctx context.Context, inbound *budget.Inbound, kind messageKind, size int64) (refusal error) {
	if (kind == briefCall || size > budget.Small) && !inbound.Begin(s.cfg.Intake, s.client(ctx).Conn, copies*size) {
		return s.overloaded(ctx, outOfMemory)
	}
	return nil
}

// readSize reads the 5-byte prefix of a gRPC message and returns the message size. Errors use grpc-go's status codes,
// except for io.EOF at the end of a stream.
func (s *Server) readSize(stream transportStream, kind messageKind) (int64, error) {
	var header [5]byte
	switch err := stream.ReadMessageHeader(header[:]); {
	case kind == inStream && errors.Is(err, io.EOF):
		return 0, io.EOF
	case err != nil:
		return 0, receiveErr(err)
	}
	size := int64(binary.BigEndian.Uint32(header[1:]))
	switch {
	case size > int64(s.MaxMessageBytes()):
		return size, status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, s.MaxMessageBytes())
	case header[0] != 0:
		return 0, status.Error(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
	}
	return size, nil
}

// readMessage reads a gRPC message into req, after [Server.readSize] has read its size.
func (s *Server) readMessage(
	ctx context.Context, inbound *budget.Inbound, stream transportStream, kind messageKind, size int64, req proto.Message,
) (refusal, err error) {
	frames, err := stream.Read(int(size))
	if err != nil {
		return nil, receiveErr(err)
	}
	data := frames.MaterializeToBuffer(messageBuffers)
	frames.Free()
	defer data.Free()
	if kind != inStream {
		if err := stream.ReadMessageHeader(make([]byte, 1)); !errors.Is(err, io.EOF) {
			return nil, receiveErr(cmp.Or(err, errors.New("a unary call has several messages")))
		}
	}
	return s.decode(ctx, inbound, data.ReadOnlyData(), req)
}

// decode decodes a request, unless it exceeds the limits on elements. A request with many elements first waits for
// memory.
func (s *Server) decode(ctx context.Context, inbound *budget.Inbound, encoded []byte, req proto.Message) (refusal, err error) {
	if len(encoded) > budget.FewElements*minElementBytes { // a shorter one is far below all limits
		n, err := elements.CountProto(encoded, req.ProtoReflect().Descriptor(), s.MaxElements())
		if err != nil {
			return s.ElementsError(req, err), nil
		}
		// The gateway has reserved the memory for its requests. A stream decodes one message at a time.
		if n > budget.FewElements && inbound.Begun() && s.cfg.Relay(ctx) == nil {
			limited, cancel := withHoldDeadline(ctx)
			defer cancel()
			if inbound.ReserveElements(limited, s.client(ctx).Flow("", nil), n) != nil {
				if ctx.Err() != nil {
					return status.FromContextError(ctx.Err()).Err(), nil
				}
				return s.overloaded(ctx, noTimeLeft), nil
			}
		}
	}
	if err := proto.Unmarshal(encoded, req); err != nil {
		return nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil, nil
}

func receiveErr(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	if lost, ok := err.(interface{ Origin() error }); ok { // grpc-go's internal transport.ConnectionError
		return status.Errorf(codes.Unavailable, "grpc: the connection was lost: %v", lost)
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err).Err()
	}
	return status.Errorf(codes.Internal, "grpc: failed to read the request: %v", err)
}

// StreamWindow returns the flow-control window of a stream: the bytes a client may send before the server reads any.
func (s *Server) StreamWindow() int64 {
	return min(max(s.cfg.Intake.LargeBytes()/unreadRequests, minStreamWindow), maxStreamWindow)
}

// overloaded returns the error for a request that is refused because of overload. It occasionally logs the total number
// of such refusals.
func (s *Server) overloaded(ctx context.Context, cause string) error {
	total := s.refusals.Add(1)
	s.refusedAt.Store(time.Now().UnixNano())
	s.refusalLines.Do(func() {
		s.cfg.Log.Warn("refused a request because of an overload", "cause", cause, "addr", s.client(ctx).Addr, "refused_so_far", total)
	})
	return rpctypes.ErrGRPCRequestTooManyRequests
}
