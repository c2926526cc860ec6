package listener

import (
	"context"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// minReceiving is the lowest value of Config.MaxReceiving.
const minReceiving = 8

// Receive calls receive(req) when the connection of the gRPC call of ctx is below Config.MaxReceiving.
//
// A client sends its requests interleaved, and gRPC accepts the whole of each request that a handler waits for. So
// a burst of large requests would be in memory at once, before any could be refused. Until receive is called, gRPC
// accepts only one flow control window of the request.
func Receive(ctx context.Context, receive func(any) error, req any) error {
	c := connOfCall(ctx)
	if c == nil {
		return receive(req)
	}
	select {
	case c.receiving <- struct{}{}:
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	defer func() { <-c.receiving }()
	return receive(req)
}

// connOfCall returns the connection on which a gRPC call has arrived, or nil.
func connOfCall(ctx context.Context) *conn {
	if p, ok := peer.FromContext(ctx); ok {
		if local, ok := p.LocalAddr.(localAddr); ok {
			return local.conn
		}
	}
	return nil
}
