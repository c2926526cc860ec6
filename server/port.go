package server

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/lockapi"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
)

// idleTimeout bounds how long a stopping server waits for clients that keep a stream
// open, or don't read their responses.
const idleTimeout = 300 * time.Millisecond

// port holds the listeners and servers of the client port. It knows in which order these parts must stop.
type port struct {
	log     *slog.Logger
	metrics *telemetry.Metrics

	listener  *listener.Splitter
	local     *listener.MemoryListener // for the program's clients; the splitter accepts from it as from a socket
	grpcBytes listener.ByteCounts
	httpBytes listener.ByteCounts

	api        *etcdapi.Server
	inProcess  *gateway.InProcess
	locks      *lockapi.Server
	gateway    *gateway.Gateway
	grpc       *grpc.Server
	http       *http.Server
	monitoring *http.Server // on ListenMetrics
	inFlight   atomic.Int64 // requests to package http that change the cluster, or are unary gRPC calls

	custom        *custom
	customTimeout time.Duration // how long a stopping server waits for the requests of custom

	stopping     context.Context // ends when the port accepts no more requests
	stopRequests context.CancelFunc
	once         sync.Once
}

// drain refuses new requests, waits for those in flight until ctx ends, and closes
// the port. HTTP ends first, because its requests become gRPC calls.
func (s *port) drain(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.stopRequests()
	s.gateway.Shutdown()
	s.api.EndStreams()
	s.locks.Close()
	httpDone, grpcDone := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(httpDone)
		if err := s.http.Shutdown(ctx); err != nil {
			s.log.Debug("HTTP requests were cut off", "err", err)
		}
		s.gateway.Wait()
	}()
	s.custom.await(ctx, s.customTimeout) // while gRPC still serves their in-process clients
	waitWhileActive(ctx, httpDone, func() (uint64, bool) {
		return s.httpBytes.Sent.Load(), s.inProcess.Busy() || s.inFlight.Load() > 0
	})
	s.closeHTTP()
	// Close the listener first. A client redials as soon as it gets GOAWAY, and would send requests that nobody serves.
	_ = s.listener.Close() // errors of closed connections don't matter
	go func() {
		defer close(grpcDone)
		s.grpc.GracefulStop()
	}()
	waitWhileActive(ctx, grpcDone, func() (uint64, bool) { return s.grpcBytes.Sent.Load(), s.metrics.Calls.Busy() })
	cancel()
	s.closePort()
	<-httpDone
	<-grpcDone
}

// waitWhileActive waits until done is closed, ctx ends, or the port has been idle for idleTimeout. The port is idle if
// it sends nothing and has no requests in flight other than streams.
func waitWhileActive(ctx context.Context, done <-chan struct{}, activity func() (sent uint64, busy bool)) {
	tick := time.NewTicker(idleTimeout / 10)
	defer tick.Stop()
	lastSent, lastActive := uint64(0), time.Now()
	for {
		sent, busy := activity()
		if busy || sent != lastSent {
			lastSent, lastActive = sent, time.Now()
		}
		if time.Since(lastActive) >= idleTimeout {
			return
		}
		select {
		case <-done:
			return
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// closeHTTP ends all requests to the HTTP server. It may be called more than once.
func (s *port) closeHTTP() {
	_ = s.http.Close() // errors of closed connections don't matter
	s.gateway.Close()
}

// closePort ends all requests of clients. It may be called more than once.
func (s *port) closePort() {
	s.once.Do(func() {
		s.inProcess.Close()
		_ = s.listener.Close() // errors of closed connections don't matter
		s.grpc.Stop()
		s.closeHTTP()
		_ = s.monitoring.Close()
	})
}
