package server

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	_ "google.golang.org/grpc/encoding/gzip" // clients may compress requests, as with etcd
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/lockapi"
)

// GRPC configures the gRPC server. The defaults are those of etcd.
type GRPC struct {
	KeepaliveMinTime     time.Duration // between pings of a client; more frequent pings end its connection; default: 5 s
	KeepaliveInterval    time.Duration // the server pings a client after this time without activity; default: 2 h
	KeepaliveTimeout     time.Duration // the client must respond to that ping within this time; default: 20 s
	MaxConcurrentStreams uint32        // per connection; default: unlimited
	Reflection           bool          // clients may list the services and their messages
}

func (g GRPC) withDefaults() GRPC {
	g.KeepaliveMinTime = cmp.Or(max(g.KeepaliveMinTime, 0), 5*time.Second)
	g.KeepaliveInterval = cmp.Or(max(g.KeepaliveInterval, 0), 2*time.Hour)
	g.KeepaliveTimeout = cmp.Or(max(g.KeepaliveTimeout, 0), 20*time.Second)
	g.MaxConcurrentStreams = cmp.Or(g.MaxConcurrentStreams, math.MaxUint32)
	return g
}

// http2 converts g to net/http's HTTP/2 settings. The minimum ping interval has no equivalent there.
func (g GRPC) http2(streamWindow int64) *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams: int(min(g.MaxConcurrentStreams, math.MaxInt32)), // package http replaces larger values by its default
		SendPingTimeout:      g.KeepaliveInterval,
		PingTimeout:          g.KeepaliveTimeout,

		// Unlike gRPC, package http counts unread bytes toward the connection's window. Requests that wait for memory must
		// not fill that window: they would block all other requests, even those that have their memory. So only the windows
		// of the streams limit a client. Package http documents a maximum of 4 MiB, but accepts any int32.
		MaxReceiveBufferPerStream:     int(streamWindow),
		MaxReceiveBufferPerConnection: 1 << 30,
	}
}

// interceptors returns everything that a gRPC call passes before its handler, in order. A unary request has been received
// by then, within the limits on memory; see etcdapi/receive.go. Only the steps 1, 6 and 8 refuse calls of etcd's API.
func (s *Server) interceptors() (unaries []grpc.UnaryServerInterceptor, streams []grpc.StreamServerInterceptor) {
	add := func(unary grpc.UnaryServerInterceptor, stream grpc.StreamServerInterceptor) {
		if unary != nil {
			unaries = append(unaries, unary)
		}
		if stream != nil {
			streams = append(streams, stream)
		}
	}
	add(nil, s.api.ReceiveStream)             // 1. Receive the messages of a stream, within the same limits.
	add(nil, etcdapi.RefuseAfterFirstRenewal) // 2. Delay the refusal of a keep-alive stream until it has a request.
	if s.tracer != nil {
		add(s.tracer.Unary, s.tracer.Stream) // 3. Trace the call.
	}
	add(s.api.CountUnary, s.api.CountStream)           // 4. Count it for `muster top`.
	add(s.metrics.Calls.Unary, s.metrics.Calls.Stream) // 5. Count it in the metrics, and log it if it is slow.
	add(listener.TrackUnary, listener.TrackStream)     // 6. Keep its connection open, or refuse a stream for lack of descriptors.
	if s.audit != nil {
		add(s.audit.Unary, s.audit.Stream) // 7. Record it in the audit log.
	}
	add(s.api.AdmitUnary, s.api.AdmitStream) // 8. Serve it, make it wait, or refuse it; see etcdapi/admit.go.
	if len(s.custom.services) > 0 {
		add(s.countCustomCall, nil) // 9. Make a stopping server wait for a call of the embedding program.
	}
	return unaries, streams
}

// newLocks returns the Lock and Election services, which are clients of this server.
func (s *Server) newLocks() *lockapi.Server {
	if s.tracer != nil { // a direct call would have no span, because only the gRPC server starts one
		return lockapi.New(s.inProcess.Conn, s.onBehalf)
	}
	unaries, _ := s.interceptors()
	desc, service := s.api.KV()
	return lockapi.New(s.inProcess.Direct(desc, service, unaries), s.onBehalf)
}

// newGRPC returns the server of all gRPC services.
func (s *Server) newGRPC() *grpc.Server {
	cfg := s.cfg.GRPC
	options := s.api.Options()
	if s.tracer != nil {
		options = append(options, s.tracer.Option())
	}
	unaries, streams := s.interceptors()
	g := grpc.NewServer(slices.Concat(options, []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(unaries...),
		grpc.ChainStreamInterceptor(streams...),
		s.api.CountUnknownMethods(s.metrics.Calls.Has),
		grpc.Creds(listener.Credentials()),
		grpc.MaxConcurrentStreams(cfg.MaxConcurrentStreams),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime:             cfg.KeepaliveMinTime,
			PermitWithoutStream: true, // otherwise grpc-go allows one ping in two hours without calls
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: cfg.KeepaliveInterval, Timeout: cfg.KeepaliveTimeout}),
	})...)
	s.api.Register(g)
	s.locks.Register(s.api.Registrar(g))
	healthpb.RegisterHealthServer(s.api.Registrar(g), &grpcHealth{serving: s.isServing, ready: s.begun, stopping: s.stopping.Done()})
	if cfg.Reflection {
		reflection.Register(g)
	}
	for _, added := range s.custom.services {
		g.RegisterService(added.desc, added.impl)
	}
	s.metrics.Calls.Register(g, s.cfg.SlowRequest, newSlowLog(s.log, s.custom.hasMethod).add)
	return g
}

// awaitReady closes the channel s.begun when the member is ready for the first time. It then enables authentication, if
// a root password is configured.
func (s *Server) awaitReady(ctx context.Context) {
	if s.node.Ready(ctx) != nil {
		return
	}
	s.api.SetCaughtUp()
	close(s.begun)
	if s.cfg.storesData() {
		s.api.EnableAuth(ctx)
	}
}

// grpcHealth implements grpc.health.v1 for the server as a whole (the empty service name). It reports SERVING as long
// as /readyz considers the member able to serve.
type grpcHealth struct {
	healthpb.UnimplementedHealthServer
	serving         func() bool
	ready, stopping <-chan struct{}
}

// healthPoll is the interval at which Watch looks for a change.
const healthPoll = 500 * time.Millisecond

func (h *grpcHealth) status() healthpb.HealthCheckResponse_ServingStatus {
	if !wait.IsClosed(h.stopping) && h.serving() {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

// Check implements grpc.health.v1.Health.
func (h *grpcHealth) Check(_ context.Context, r *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if r.GetService() != "" {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	return &healthpb.HealthCheckResponse{Status: h.status()}, nil
}

// List implements grpc.health.v1.Health.
func (h *grpcHealth) List(context.Context, *healthpb.HealthListRequest) (*healthpb.HealthListResponse, error) {
	return &healthpb.HealthListResponse{Statuses: map[string]*healthpb.HealthCheckResponse{"": {Status: h.status()}}}, nil
}

// Watch implements grpc.health.v1.Health. The stream ends when the server stops, so
// that the server doesn't wait for its client.
func (h *grpcHealth) Watch(r *healthpb.HealthCheckRequest, out healthpb.Health_WatchServer) error {
	ready, last := h.ready, healthpb.HealthCheckResponse_ServingStatus(-1)
	for {
		now := healthpb.HealthCheckResponse_SERVICE_UNKNOWN
		if r.GetService() == "" {
			now = h.status()
		}
		if now != last {
			if err := out.Send(&healthpb.HealthCheckResponse{Status: now}); err != nil {
				return err
			}
			last = now
		}
		select {
		case <-ready:
			ready = nil
		case <-time.After(healthPoll):
		case <-h.stopping:
			if now != healthpb.HealthCheckResponse_SERVING { // else the client is told first
				return status.Error(codes.Canceled, "the server is stopping")
			}
		case <-out.Context().Done():
			return status.FromContextError(out.Context().Err()).Err()
		}
	}
}
