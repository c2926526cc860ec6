package etcdapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// This file implements admission control. Under load, a request waits in these stages, in this order. Each stage is a
// fair queue: flows (one client's requests for one key prefix) take turns, and a flow's oldest request goes first.
//
//	stage              which requests                   wait for            code
//	1. receive         above 32 KiB                     memory, unread      Server.receive, budget.Intake
//	2. response        with a response above 32 KiB     memory              Server.fit, budget.Budget
//	3. scan            ranges                           a processor         inTurn, budget.Slots
//	4. propose         writes                           room in the log     node.backlog, fair.Window
//
// A large JSON request waits for memory in the gateway instead of in stage 1, and then for a processor to decode it.
//
// Overload is reported as etcd's "too many requests", which no client mistakes for a dead server. Stage 1
// refuses a request that would exhaust the memory. Stages 1 and 4 refuse one that has too little time left to finish.
// Between stages 1 and 2 come the checks that don't depend on the load; see Server.admitUnary.

// copies is how many copies of a request are in memory while it is served: the decoded message, and the Raft command
// that is encoded from it.
const copies = 2

// withIntake returns a copy of a gRPC service whose unary methods reserve memory before they receive a request. An
// interceptor can't do that, because it runs only after the request has been received.
func (s *Server) withIntake(desc grpc.ServiceDesc) *grpc.ServiceDesc {
	desc.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, chain grpc.UnaryServerInterceptor) (any, error) {
			var inbound budget.Inbound
			var refusal error
			defer inbound.End()
			return m.Handler(srv, ctx, func(req any) (err error) {
				if refusal, err = s.receive(ctx, &inbound, decode, req.(proto.Message)); err != nil {
					s.countInvalid(ctx, m.MethodName, err)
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

type refusalKey struct{}

// Refuse is an interceptor that fails the requests refused by Server.receive. Their messages may be unread, so they
// must not reach a handler. Install Refuse after the metrics and audit interceptors, and before any interceptor that
// waits.
func Refuse(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err, ok := ctx.Value(refusalKey{}).(error); ok {
		return nil, err
	}
	return next(ctx, req)
}

// transportStream has grpc-go's internal methods for reading a message. The public API can't report a request's size
// before receiving all of it. If a stream lacks these methods, its request is received without waiting for memory.
type transportStream interface {
	RecvCompress() string
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// receive reserves memory for a request, waiting if necessary, and then reads the request into req. The inbound
// parameter holds the reservation, and decode is gRPC's decoder. A non-nil refusal rejects the request; see [Refuse].
func (s *Server) receive(ctx context.Context, inbound *budget.Inbound, decode func(any) error, req proto.Message) (refusal, err error) {
	client := s.client(ctx)
	begin := func(bytes int64) (refusal error) {
		if !inbound.Begin(s.cfg.Intake, client.Conn, bytes) {
			return s.overloaded(ctx, "the requests in flight would exhaust the memory")
		}
		return nil
	}
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	if !ok || stream.RecvCompress() != "" && stream.RecvCompress() != encoding.Identity { // the size is not known yet
		err := decode(req)
		return begin(int64(copies * proto.Size(req))), err
	}
	size, err := s.readSize(stream)
	if err != nil {
		s.countUnread(ctx, size)
		return nil, err
	}
	// The JSON gateway's requests don't wait: they are in memory already, and all its clients share one connection.
	if size <= budget.Small || s.relay(ctx) != nil {
		return begin(copies * size), s.readMessage(stream, size, req)
	}
	if refusal = begin(min(size, s.streamWindow())); refusal != nil {
		return refusal, nil
	}
	limited, cancel := s.WithHoldDeadline(ctx, "")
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
		return s.overloaded(ctx, "the request has waited for memory, and has too little time left"), nil
	case min(waited, s.cfg.Node.Glance().Leaderless) > s.cfg.RequestTimeout/2: // without a leader, it would time out too
		return rpctypes.ErrGRPCTimeout, nil
	}
	return nil, s.readMessage(stream, size, req)
}

// readSize reads the 5-byte prefix of a gRPC message and returns the message size. Errors use grpc-go's status codes.
func (s *Server) readSize(stream transportStream) (int64, error) {
	var header [5]byte
	if err := stream.ReadMessageHeader(header[:]); err != nil {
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
func (s *Server) readMessage(stream transportStream, size int64, req any) error {
	data, err := stream.Read(int(size))
	if err != nil {
		return receiveErr(err)
	}
	defer data.Free()
	if err := stream.ReadMessageHeader(make([]byte, 1)); !errors.Is(err, io.EOF) {
		return receiveErr(cmp.Or(err, errors.New("a unary call has several messages")))
	}
	if err := s.codec.Unmarshal(data, req); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

func receiveErr(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Errorf(codes.Internal, "grpc: failed to read the request: %v", err)
}

// streamWindow returns the flow-control window of a stream: the bytes a client may send before the server reads any.
func (s *Server) streamWindow() int64 {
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
