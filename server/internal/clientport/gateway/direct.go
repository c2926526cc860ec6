package gateway

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Direct returns a connection that is like p.Conn, but runs the unary calls of one service on the caller's goroutine.
// That avoids the cost of HTTP/2 frames, and of the goroutines that write and read them.
//
// The service and the interceptors must be those of the gRPC server. A direct call ignores its call options, and the
// server's stats handlers don't see it.
func (p *InProcess) Direct(desc *grpc.ServiceDesc, service any, interceptors []grpc.UnaryServerInterceptor) grpc.ClientConnInterface {
	c := &directConn{
		ClientConnInterface: p.Conn,
		inProcess:           p,
		peer:                &peer.Peer{Addr: p.Listener.Addr(), LocalAddr: p.Listener.Addr()},
		service:             service,
		handlers:            map[string]grpc.MethodHandler{},
		interceptors:        interceptors,
	}
	for _, m := range desc.Methods {
		c.handlers["/"+desc.ServiceName+"/"+m.MethodName] = m.Handler
	}
	return c
}

// directConn is the connection that [InProcess.Direct] returns.
type directConn struct {
	grpc.ClientConnInterface // for streams and other services

	inProcess    *InProcess
	peer         *peer.Peer
	service      any
	handlers     map[string]grpc.MethodHandler // by the full name of the method
	interceptors []grpc.UnaryServerInterceptor
}

// Invoke implements grpc.ClientConnInterface.
func (c *directConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if c.handlers[method] == nil || ctx.Err() != nil {
		return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
	}
	return c.inProcess.unary(ctx, method, req, reply, nil, c.serve)
}

// serve is a [grpc.UnaryInvoker] that calls the handler of the method.
func (c *directConn) serve(ctx context.Context, method string, req, reply any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
	// As in a call over p.Conn, the handler gets the metadata, deadline and cancellation of ctx, but not its values.
	md, _ := metadata.FromOutgoingContext(ctx)
	served := metadata.NewIncomingContext(peer.NewContext(context.Background(), c.peer), md)
	var cancel context.CancelFunc
	if deadline, ok := ctx.Deadline(); ok {
		served, cancel = context.WithDeadline(served, deadline)
	} else {
		served, cancel = context.WithCancel(served)
	}
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	resp, err := c.handlers[method](c.service, served, func(into any) error {
		encoded, err := proto.Marshal(req.(proto.Message))
		return cmp.Or(err, proto.Unmarshal(encoded, into.(proto.Message)))
	}, c.intercept)
	if err != nil {
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		if st, ok := status.FromError(err); ok {
			return st.Err()
		}
		return status.FromContextError(err).Err()
	}
	if large, ok := resp.(mem.BufferSlice); ok { // the response is already encoded
		defer large.Free()
		return proto.Unmarshal(large.Materialize(), reply.(proto.Message))
	}
	proto.Merge(reply.(proto.Message), resp.(proto.Message))
	return nil
}

// intercept passes a call through all interceptors, and then to its handler.
func (c *directConn) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	for _, interceptor := range slices.Backward(c.interceptors) {
		inner := next
		next = func(ctx context.Context, req any) (any, error) { return interceptor(ctx, req, info, inner) }
	}
	return next(ctx, req)
}
