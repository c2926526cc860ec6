package gateway

import (
	"context"
	"math"
	"net"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// InProcess is a connection in memory to the gRPC server of the same process.
// Requests on it pass the same interceptors as those of clients. They carry no
// certificate, but the [Origin] of their context.
type InProcess struct {
	Listener *listener.MemoryListener // for the gRPC server to serve
	Conn     *grpc.ClientConn
	calls    atomic.Int64 // unary calls in flight
}

const (
	// bufferBytes is the size of the connection's buffer in each direction.
	bufferBytes = 256 << 10
	// streamWindow is the HTTP/2 flow-control window: how many unread bytes of a stream are buffered. It is fixed,
	// because gRPC would otherwise raise it, and buffer up to 16 MiB for each watch whose client doesn't read.
	streamWindow = 64 << 10
	connWindow   = 16 << 20
)

// NewInProcess opens an in-process gRPC connection.
func NewInProcess() *InProcess {
	p := &InProcess{Listener: listener.ListenInMemory(bufferBytes)}
	var err error
	p.Conn, err = grpc.NewClient("passthrough:///in-process",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return p.Listener.Dial(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(p.unary),
		grpc.WithStreamInterceptor(p.stream),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
	)
	if err != nil {
		panic(err) // the options contradict each other
	}
	return p
}

func (p *InProcess) unary(ctx context.Context, method string, req, reply any,
	conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	p.calls.Add(1)
	defer p.calls.Add(-1)
	origin := OriginOf(ctx)
	origin.forwarded.Store(true)
	err := call(Forward(ctx), method, req, reply, conn, opts...)
	if err != nil {
		origin.lastErr.Store(new(err))
	}
	return err
}

func (*InProcess) stream(ctx context.Context, desc *grpc.StreamDesc,
	conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	OriginOf(ctx).forwarded.Store(true)
	return open(Forward(ctx), desc, conn, method, opts...)
}

// Busy reports whether a unary call is in flight.
func (p *InProcess) Busy() bool { return p.calls.Load() > 0 }

// Close closes the connection, which ends its calls. It doesn't end a direct call (see [InProcess.Direct]); only the
// call's context does.
func (p *InProcess) Close() {
	_ = p.Conn.Close() // it fails only if the connection is closed already
	_ = p.Listener.Close()
}
