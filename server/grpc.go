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

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/route"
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
func (g GRPC) http2() *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams: int(min(g.MaxConcurrentStreams, math.MaxInt32)), // package http replaces larger values by its default
		SendPingTimeout:      g.KeepaliveInterval,
		PingTimeout:          g.KeepaliveTimeout,
	}
}

// newGRPC returns the server of all gRPC services.
func (s *Server) newGRPC() *grpc.Server {
	cfg := s.cfg.GRPC
	var traces, counting []grpc.ServerOption
	if s.tracer != nil {
		traces = s.tracer.Options()
	}
	if len(s.custom.services) > 0 {
		counting = append(counting, grpc.ChainUnaryInterceptor(s.countCustomCall))
	}
	admission := slices.Concat(s.noClusterOptions(), s.gate.Options(), s.redirect.options(), s.api.Options())
	if !s.cfg.storesData() {
		admission = slices.Concat(s.optionsWithoutStore(), s.gate.Options())
	}
	admission = slices.Insert(admission, 0,
		grpc.ChainUnaryInterceptor(etcdapi.Refuse, s.api.LimitWaiters), grpc.ChainStreamInterceptor(s.api.LimitStreams, etcdapi.KeepWatches))
	checks := slices.Concat(s.audit.Around(admission), s.gate.ConfirmOptions())
	receiving := []grpc.ServerOption{grpc.ChainStreamInterceptor(s.api.ReceiveStream, etcdapi.RefuseAfterFirstRenewal)}
	calls := slices.Concat(s.api.CountingOptions(s.metrics.Calls.Has), s.metrics.Calls.Options())
	g := grpc.NewServer(slices.Concat(receiving, traces, calls, listener.TrackCalls(), checks, counting, []grpc.ServerOption{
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
	s.metrics.Calls.Register(g, route.ReadOnly, s.cfg.SlowRequest, newSlowLog(s.log, s.custom.hasMethod).add)
	return g
}

// awaitReady closes the channel s.begun when the member is ready for the first time.
func (s *Server) awaitReady(ctx context.Context) {
	if s.node.Ready(ctx) == nil {
		s.api.SetCaughtUp()
		close(s.begun)
	}
}

// hasBegun returns nil once the member has become ready for the first time, blocking if necessary. It returns an error
// if the server stops or ctx ends first.
func (s *Server) hasBegun(ctx context.Context) error {
	select {
	case <-s.begun:
		return nil
	case <-s.stopping.Done():
		return muster.ErrStopped
	case <-ctx.Done():
		return ctx.Err()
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
