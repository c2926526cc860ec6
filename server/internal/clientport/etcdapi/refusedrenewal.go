package etcdapi

import (
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// firstRenewalTimeout is how long a refused keep-alive stream stays open for its first request.
const firstRenewalTimeout = 100 * time.Millisecond

// RefuseAfterFirstRenewal is an interceptor that waits for the client's first request before refusing a keep-alive
// stream. If the stream ended sooner, the client's Send would fail with io.EOF. In etcd's Go client, KeepAliveOnce
// would then return that error without reading the status or trying another member.
func RefuseAfterFirstRenewal(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if info.FullMethod != pb.Lease_LeaseKeepAlive_FullMethodName {
		return next(srv, stream)
	}
	s := &renewalStream{ServerStream: stream, received: make(chan struct{})}
	err := next(srv, s)
	if err == nil {
		return nil
	}
	s.first.Do(func() {
		s.refused = true
		go func() { // ends with the stream
			_ = stream.RecvMsg(new(pb.LeaseKeepAliveRequest))
			close(s.received)
		}()
	})
	select {
	case <-s.received:
	case <-time.After(firstRenewalTimeout):
	}
	return err
}

// renewalStream wraps a lease keep-alive stream, and closes a channel when the first request arrives.
type renewalStream struct {
	grpc.ServerStream
	received chan struct{} // closed when the first call of ServerStream.RecvMsg has returned

	// A goroutine of the handler may call RecvMsg after the handler has returned, and gRPC allows only one receiver.
	first   sync.Once // decides whether the handler or the interceptor receives
	refused bool      // the interceptor receives
}

// RecvMsg implements grpc.ServerStream.
func (s *renewalStream) RecvMsg(m any) error {
	isFirst := false
	s.first.Do(func() { isFirst = true })
	if s.refused {
		return io.EOF
	}
	if isFirst {
		defer close(s.received)
	}
	return s.ServerStream.RecvMsg(m)
}
