package server

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/console"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// EtcdVersion is the etcd release whose API this server speaks. Clients such as
// Patroni convert each part to an integer, so it has numbers only. Muster's own
// version is [muster.Version].
const EtcdVersion = "3.7.5"

// etcdClusterVersion is what etcd calls the version that all members agree on.
const etcdClusterVersion = "3.7.0"

func versions() etcdapi.Versions {
	return etcdapi.Versions{
		Server: EtcdVersion, Cluster: etcdClusterVersion, Storage: etcdClusterVersion,
		Muster: muster.Version,
	}
}

// newHTTP returns an HTTP server for h, without starting it.
func (s *Server) newHTTP(h http.Handler) *http.Server {
	protocols := &http.Protocols{}
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // with TLS too: the listener has done the handshake
	return &http.Server{
		Protocols:         protocols,
		HTTP2:             s.cfg.GRPC.http2(s.api.StreamWindow()),
		Handler:           listener.TrackRequests(access.NewBodyDeadline(h)),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       5 * time.Minute,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(listener.WithSlot(ctx, c), tlsState{}, listener.TLSState(c))
		},
	}
}

// tlsState is the key of a connection's *tls.ConnectionState in the contexts of its
// requests.
type tlsState struct{}

// grpcHandler serves gRPC calls that arrive through net/http, and passes other requests to the next handler. The gRPC
// calls need no cross-origin check, because a browser's CORS preflight request would be refused.
type grpcHandler struct {
	*Server
	next http.Handler
}

// ServeHTTP implements http.Handler.
func (h *grpcHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil { // package http sets it only if it has done the handshake itself
		r.TLS, _ = r.Context().Value(tlsState{}).(*tls.ConnectionState)
	}
	if r.ProtoMajor != 2 || !listener.IsGRPC(r.Header.Get("Content-Type")) {
		h.next.ServeHTTP(w, r)
		return
	}
	if h.metrics.Calls.IsUnary(r.URL.Path) {
		h.inFlight.Add(1)
		defer h.inFlight.Add(-1)
	}
	r.Body = &countedBody{r.Body, &h.grpcBytes}
	h.grpc.ServeHTTP(&countedResponse{w, &h.grpcBytes}, r)
}

type countedBody struct {
	io.ReadCloser
	bytes *listener.ByteCounts
}

// Read implements io.Reader.
func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Received.Add(uint64(n))
	return n, err
}

type countedResponse struct {
	http.ResponseWriter
	bytes *listener.ByteCounts
}

// Write implements http.ResponseWriter.
func (r *countedResponse) Write(b []byte) (int, error) {
	n, err := r.ResponseWriter.Write(b)
	r.bytes.Sent.Add(uint64(n))
	return n, err
}

// Flush implements http.Flusher.
func (r *countedResponse) Flush() {
	_ = http.NewResponseController(r.ResponseWriter).Flush() // it fails when the client has disconnected
}

// monitoringRoutes returns the handler for /metrics and the health endpoints.
func (s *Server) monitoringRoutes(metrics http.Handler) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /health", s.serveHealth)
	s.addProbes(mux)
	mux.Handle("GET /metrics", metrics)
	return mux
}

// routes returns the server's own HTTP handlers, without access checks. Package route has each pattern's access rule.
func (s *Server) routes(metrics http.Handler) *http.ServeMux {
	mux := s.monitoringRoutes(metrics)
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) {
		adminapi.WriteJSON(w, http.StatusOK, versions())
	})
	if s.cfg.HTTP.Profiles {
		s.addProfiles(mux)
	}
	if !s.cfg.HTTP.NoGateway {
		mux.HandleFunc("/v3/", s.serveGateway)
		mux.HandleFunc("/v3beta/", func(w http.ResponseWriter, r *http.Request) {
			r.URL.Path = "/v3/" + strings.TrimPrefix(r.URL.Path, "/v3beta/")
			s.serveGateway(w, r)
		})
	}
	backend := consoleBackend{s.api, s.inProcess.Conn}
	page := &console.Console{API: backend, Conn: backend, Node: s.node, Store: s.store, NoKeys: s.cfg.HTTP.NoGateway}
	page.OnRead, page.LeaseLeft = s.audit.ConsoleRead, s.leases.Left
	page.Register(mux)
	mux.HandleFunc("GET /console/api/cluster", s.serveClusterView)
	s.services.AddRoutes(s.admin)
	if !s.cfg.storesData() {
		mux.HandleFunc("/v1/", serveNoStoreError) // the routes of the services that don't run
	}
	for _, pattern := range s.admin.Patterns() {
		switch {
		case strings.HasSuffix(pattern, "/why"):
			mux.Handle(pattern, http.HandlerFunc(s.serveWhy))
		case strings.HasSuffix(pattern, "/events"):
			mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
				adminapi.WriteJSON(w, http.StatusOK, s.outages.Events())
			})
		default:
			mux.Handle(pattern, s.admin)
		}
	}
	return mux
}

// serveGateway serves the JSON API. Unlike gRPC, this API doesn't take the user from a client certificate's common
// name. So, as in etcd, it refuses certificates that have one while authentication is enabled. Certificates from the
// cluster's built-in CA are the exception: they are accepted, and identify their user.
func (s *Server) serveGateway(w http.ResponseWriter, r *http.Request) {
	if s.cfg.requiresClientCert() && s.store.Auth().Enabled() && r.TLS != nil {
		for _, chain := range r.TLS.VerifiedChains {
			if len(chain) > 0 && chain[0].Subject.CommonName != "" {
				http.Error(w, "CommonName of client sending a request against gateway will be ignored and not used as expected",
					http.StatusBadRequest)
				return
			}
		}
	}
	s.gateway.ServeHTTP(w, r)
}

// addProfiles serves Go's runtime profiles, as etcd does. A profile that takes long
// ends when the server stops.
func (s *Server) addProfiles(mux *http.ServeMux) {
	const path = "/debug/pprof/"
	if runtime.SetMutexProfileFraction(-1) == 0 { // otherwise the program has set it
		runtime.SetMutexProfileFraction(5) // as in etcd
	}
	special := map[string]http.HandlerFunc{
		"cmdline": s.serveCommandLine, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
	}
	mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		h, ok := special[strings.TrimPrefix(r.URL.Path, path)]
		if !ok {
			h = pprof.Index
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(s.stopping, cancel)()
		h(w, r.WithContext(ctx))
	})
	s.log.Info("serving profiles of this process", "path", path)
}

// serveCommandLine is like [pprof.Cmdline], but redacts the cluster token.
func (s *Server) serveCommandLine(w http.ResponseWriter, _ *http.Request) {
	line := strings.Join(os.Args, "\x00")
	if token := strings.TrimSpace(s.cfg.Node.Token); token != "" {
		line = strings.ReplaceAll(line, token, "TOKEN")
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, line) // it fails when the client has disconnected
}
