package server

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/wait"
)

// builtinServices are the prefixes of the names of the server's own gRPC services.
var builtinServices = []string{"etcdserverpb.", "v3lockpb.", "v3electionpb.", "grpc.health.v1."}

// builtinPaths are the server's own HTTP paths. Those that end with a slash include all paths below them.
var builtinPaths = []string{"/v1/", "/v3/", "/v3beta/", "/console/", "/livez/", "/readyz/", "/health", "/metrics", "/version"}

// custom holds the gRPC services and HTTP handlers that a program adds to the client port.
type custom struct {
	services map[string]customService // by name
	routes   *http.ServeMux           // nil: none

	builtinServices, builtinPaths []string
	errs                          []error // of RegisterService

	inFlight atomic.Int64 // HTTP requests and unary calls
}

type customService struct {
	desc *grpc.ServiceDesc
	impl any
}

// newCustom collects the embedding program's gRPC services and HTTP handlers. It returns an error if they conflict with
// each other or with the server's own, which would otherwise make gRPC exit or package http panic.
func newCustom(cfg Config) (*custom, error) {
	c := &custom{services: map[string]customService{}, builtinServices: builtinServices, builtinPaths: builtinPaths}
	if cfg.GRPC.Reflection {
		c.builtinServices = slices.Concat(builtinServices, []string{"grpc.reflection."})
	}
	if cfg.HTTP.Profiles {
		c.builtinPaths = slices.Concat(builtinPaths, []string{"/debug/pprof/"})
	}
	if cfg.GRPCServices != nil {
		cfg.GRPCServices(c)
	}
	if len(cfg.HTTPHandlers) > 0 {
		c.routes = http.NewServeMux()
	}
	for _, pattern := range slices.Sorted(maps.Keys(cfg.HTTPHandlers)) {
		c.errs = append(c.errs, c.addRoute(pattern, cfg.HTTPHandlers[pattern]))
	}
	return c, errors.Join(c.errs...)
}

// RegisterService implements grpc.ServiceRegistrar.
func (c *custom) RegisterService(desc *grpc.ServiceDesc, impl any) {
	name := desc.ServiceName
	_, registered := c.services[name]
	switch {
	case slices.ContainsFunc(c.builtinServices, func(prefix string) bool { return strings.HasPrefix(name, prefix) }):
		c.errs = append(c.errs, invalid("Config.GRPCServices: the name %s is reserved for the server's own services", name))
	case registered:
		c.errs = append(c.errs, invalid("Config.GRPCServices: %s is registered twice", name))
	case impl != nil && !reflect.TypeOf(impl).Implements(reflect.TypeOf(desc.HandlerType).Elem()):
		c.errs = append(c.errs, invalid("Config.GRPCServices: %T does not implement %s", impl, name))
	default:
		c.services[name] = customService{desc, impl}
	}
}

func (c *custom) addRoute(pattern string, h http.Handler) (err error) {
	if _, path, _ := strings.Cut(pattern, "/"); c.isBuiltinPath("/" + path) {
		return invalid("Config.HTTPHandlers: %q is reserved for the server's own routes, which are %s",
			pattern, strings.Join(c.builtinPaths, " "))
	}
	defer func() {
		if reason := recover(); reason != nil { // ServeMux has no other way to check a pattern
			err = invalid("Config.HTTPHandlers: %q: %v", pattern, reason)
		}
	}()
	c.routes.Handle(pattern, h)
	return nil
}

func (c *custom) isBuiltinPath(path string) bool {
	return slices.ContainsFunc(c.builtinPaths, func(p string) bool {
		return path == p || strings.HasSuffix(p, "/") && strings.HasPrefix(path+"/", p)
	})
}

// hasMethod reports whether a gRPC method, written as /service/method, belongs to the embedding program.
func (c *custom) hasMethod(method string) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	_, ok := c.services[service]
	return ok
}

// countCustomCall is an interceptor that counts the embedding program's unary calls, and refuses them once the server
// stops.
func (s *port) countCustomCall(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if s.custom.hasMethod(info.FullMethod) {
		s.custom.inFlight.Add(1) // before the check, so that await misses no call
		defer s.custom.inFlight.Add(-1)
		if s.stopping.Err() != nil {
			return nil, rpctypes.ErrGRPCStopped
		}
	}
	return next(ctx, req)
}

// await waits until the embedding program's requests finish, ctx ends, or the timeout expires. The timeout is needed
// because an HTTP request may stream forever.
func (c *custom) await(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for c.inFlight.Load() > 0 {
		if wait.Sleep(ctx, idleTimeout/10) != nil {
			return
		}
	}
}
