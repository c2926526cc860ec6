package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func noClientPort(c *Config) { c.Listen, c.NoClientPort = "", true }

func patient(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func inProcessClient(t testing.TB, s *Server, user, password string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{InProcess}, DialOptions: s.DialOptions(), Username: user, Password: password, Logger: zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestInProcessClientNeedsNoPort(t *testing.T) {
	s, _ := single(t, noClientPort)
	ctx, c := patient(t), inProcessClient(t, s, "", "")
	session, err := concurrency.NewSession(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := concurrency.NewMutex(session, "lock").Lock(ctx); err != nil {
		t.Fatal(err)
	}
	large := strings.Repeat("v", 1<<20)
	txn, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Version("k"), "=", 0)).
		Then(clientv3.OpPut("k", large, clientv3.WithLease(session.Lease()))).Commit()
	if err != nil || !txn.Succeeded {
		t.Fatalf("txn: %v", err)
	}
	watch := c.Watch(ctx, "k", clientv3.WithRev(txn.Header.Revision))
	if w := <-watch; len(w.Events) != 1 || string(w.Events[0].Kv.Value) != large {
		t.Errorf("the watch got %d events, %v", len(w.Events), w.Err())
	}
	if err := session.Close(); err != nil {
		t.Fatal(err)
	}
	if w := <-watch; len(w.Events) != 1 || w.Events[0].Type != clientv3.EventTypeDelete {
		t.Errorf("after the lease was revoked: %v, %v", w.Events, w.Err())
	}
	if st, err := c.Status(ctx, InProcess); err != nil || st.Leader != st.Header.MemberId {
		t.Errorf("status: %v, %v", st, err)
	}
	if list, err := c.MemberList(ctx); err != nil || len(list.Members[0].ClientURLs) != 0 || s.ClientAddr() != "" {
		t.Errorf("members: %v, %v; address %q", list, err, s.ClientAddr())
	}
}

func TestInProcessClientPassesAuthenticationButNoTLS(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) { c.Auth.RootPassword, c.TLS.Auto = "secret", true })
		ctx := patient(t)
		if _, err := inProcessClient(t, s, "root", "secret").Put(ctx, "k", "v"); err != nil {
			t.Errorf("as root: %v", err)
		}
		if _, err := inProcessClient(t, s, "", "").Get(ctx, "k"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("without a user: %v", err)
		}
	})
}

func TestInProcessClientReachesOnlyItsRunningServer(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, nil)
		want := func(target, text string) {
			t.Helper()
			conn, err := grpc.NewClient(target, s.DialOptions()...)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := testpb.NewTestServiceClient(conn).EmptyCall(patient(t), &testpb.Empty{}); !strings.Contains(fmt.Sprint(err), text) {
				t.Errorf("%s: got %v, want %q", target, err, text)
			}
		}
		want(s.ClientAddr(), "server.InProcess")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		want(InProcess, muster.ErrStopped.Error())
	})
}

// ownService is a program's gRPC service.
type ownService struct {
	testpb.UnimplementedTestServiceServer
	unary func(context.Context) error
}

func (o ownService) register(r grpc.ServiceRegistrar) { testpb.RegisterTestServiceServer(r, o) }

func (o ownService) EmptyCall(ctx context.Context, _ *testpb.Empty) (*testpb.Empty, error) {
	return &testpb.Empty{}, o.unary(ctx)
}

func (ownService) StreamingOutputCall(_ *testpb.StreamingOutputCallRequest, out testpb.TestService_StreamingOutputCallServer) error {
	if err := out.Send(&testpb.StreamingOutputCallResponse{}); err != nil {
		return err
	}
	<-out.Context().Done()
	return nil
}

func ownClient(t testing.TB, s *Server) testpb.TestServiceClient {
	return testpb.NewTestServiceClient(dialGRPC(t, s.ClientAddr()))
}

func TestOwnServicesNeedNoUserAndNoLeader(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		change := func(c *Config) {
			c.Auth.RootPassword = "secret"
			c.GRPCServices = ownService{unary: func(context.Context) error { return nil }}.register
		}
		ready, _ := single(t, change)
		inProcessClient(t, ready, "root", "secret") // waits until authentication is enabled

		cfg := Config{Listen: "127.0.0.1:0", Node: muster.Config{
			Name: "n2", Cluster: "other", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", JoinOnly: true, Seeds: []string{ready.PeerAddr()},
		}}
		change(&cfg)
		waiting, err := startOn(t, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer waiting.Close()

		for _, s := range []*Server{ready, waiting} {
			ctx, c := clientv3.WithRequireLeader(patient(t)), ownClient(t, s)
			if _, err := c.EmptyCall(ctx, &testpb.Empty{}); err != nil {
				t.Errorf("unary call: %v", err)
			}
			stream, err := c.StreamingOutputCall(ctx, &testpb.StreamingOutputCallRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			if err != nil {
				t.Errorf("stream: %v", err)
			}
			if n := value(t, scrape(t, s.ClientAddr()), "grpc_server_handled_total", "grpc_method=EmptyCall", "grpc_code=OK"); n != 1 {
				t.Errorf("%v calls were counted", n)
			}
		}
	})
}

func TestOwnHandlersGetAllOtherRequests(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) {
			c.Auth.RootPassword, c.HTTP.HostWhitelist = "secret", []string{"127.0.0.1"}
			c.HTTP.CORS = []string{"https://example.org"}
			c.HTTPHandlers = map[string]http.Handler{"/": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "own") })}
		})
		r := &rig{Server: s, addr: s.ClientAddr()}
		for request, own := range map[string]bool{
			"GET /": true, "POST /jobs": true, "OPTIONS /jobs": true, "GET /healthz": true, "GET /v10": true, "GET /debug/pprof/": true,
			"GET /health": false, "GET /readyz": false, "GET /livez/process": false, "GET /version": false, "GET /metrics": false,
			"GET /console": false, "GET /v1/status": false, "POST /v1/leave": false, "POST /v3/kv/range": false, "POST /v3beta/kv/range": false,
		} {
			method, path, _ := strings.Cut(request, " ")
			req, err := http.NewRequest(method, "http://"+r.addr+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Origin", "https://example.org")
			if code, body := r.send(t, req); own != (body == "own") || code == http.StatusNotFound {
				t.Errorf("%s: %d %.40q", request, code, body)
			}
			req.Header.Set("Origin", "https://other.example")
			if code, _ := r.send(t, req); code != http.StatusForbidden {
				t.Errorf("%s from a site that is not listed: %d", request, code)
			}
			req.Host = "other.example"
			if code, _ := r.send(t, req); code != http.StatusMisdirectedRequest {
				t.Errorf("%s for a host that is not listed: %d", request, code)
			}
		}
	})
}

func TestConflictsAreErrorsOfStart(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		h := http.NotFoundHandler()
		cases := map[string]Config{
			"registered twice": {GRPCServices: func(r grpc.ServiceRegistrar) {
				ownService{}.register(r)
				ownService{}.register(r)
			}},
			"does not implement": {GRPCServices: func(r grpc.ServiceRegistrar) { r.RegisterService(&testpb.TestService_ServiceDesc, 1) }},
			"conflicts with":     {HTTPHandlers: map[string]http.Handler{"/a/{x}": h, "/{y}/b": h}},
			"nil handler":        {HTTPHandlers: map[string]http.Handler{"/a": nil}},
			"NoClientPort":       {NoClientPort: true},
		}
		for _, pattern := range []string{"/v1/jobs", "GET /health", "example.org/metrics", "/v3/", "/console", "/debug/pprof/heap", "jobs"} {
			cases[pattern] = Config{HTTP: HTTP{Profiles: true}, HTTPHandlers: map[string]http.Handler{pattern: h}}
		}
		builtin, _ := single(t, func(c *Config) { c.GRPC.Reflection = true })
		for name := range builtin.grpc.GetServiceInfo() {
			register := func(r grpc.ServiceRegistrar) { r.RegisterService(&grpc.ServiceDesc{ServiceName: name}, nil) }
			cases[name] = Config{GRPC: GRPC{Reflection: true}, GRPCServices: register}
		}
		for want, cfg := range cases {
			cfg.Listen, cfg.Node = "127.0.0.1:0", muster.Config{Name: "n1", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", Single: true}
			s, err := startOn(t, cfg)
			if err == nil {
				s.Close()
			}
			if !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an ErrConfig with %q", err, want)
			}
		}
	})
}

// A request of the program usually needs the store, so Stop must keep serving its in-process client.
func TestStopLetsOwnRequestsFinish(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		started, entered := make(chan struct{}), make(chan struct{}, 2)
		var s *Server
		var client *clientv3.Client
		work := func(ctx context.Context) error {
			<-started
			entered <- struct{}{}
			<-s.stopping.Done()
			time.Sleep(idleTimeout + idleTimeout/2) // longer than Stop waits for an idle client
			_, err := client.Put(ctx, "k", "v")
			return err
		}
		s, _ = single(t, func(c *Config) {
			c.RequestTimeout, c.GRPCServices = patience, ownService{unary: work}.register
			c.HTTPHandlers = map[string]http.Handler{"/work": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprint(w, work(r.Context()))
			})}
		})
		client = inProcessClient(t, s, "", "")
		close(started)
		ctx, own, results := patient(t), ownClient(t, s), make(chan error, 2)
		go func() {
			_, err := own.EmptyCall(ctx, &testpb.Empty{})
			results <- err
		}()
		go func() {
			_, body, err := getOver(t, "http://"+s.ClientAddr()+"/work", nil, false)
			if err == nil && body != "<nil>" {
				err = errors.New(body)
			}
			results <- err
		}()
		<-entered
		<-entered
		if err := errors.Join(s.Stop(ctx), <-results, <-results); err != nil {
			t.Error(err)
		}
	})
}

func TestStopEndsOwnStreams(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) {
			c.RequestTimeout, c.GRPCServices = 50*time.Millisecond, ownService{}.register
			c.HTTPHandlers = map[string]http.Handler{"/events": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			})}
		})
		ctx := patient(t)
		resp, err := newHTTPClient(t, nil).Get("http://" + s.ClientAddr() + "/events")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		stream, err := ownClient(t, s).StreamingOutputCall(ctx, &testpb.StreamingOutputCallRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err := errors.Join(err, s.Stop(ctx), ctx.Err()); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(resp.Body); err == nil {
			t.Error("the response was not cut off")
		}
	})
}

func TestRegistererHasTheMetricsWhileTheServerRuns(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collectors.NewGoCollector()) // as in the default registry
	wantSeries := func(want int) {
		t.Helper()
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		series := map[string]int{}
		for _, f := range families {
			series[f.GetName()] = len(f.GetMetric())
		}
		for _, name := range []string{"muster_term", "etcd_mvcc_put_total", "etcd_disk_backend_commit_duration_seconds"} {
			if series[name] != want {
				t.Errorf("%s has %d series, want %d", name, series[name], want)
			}
		}
	}
	labelled := func(name string) func(*Config) {
		return func(c *Config) {
			c.Registerer = prometheus.WrapRegistererWith(prometheus.Labels{"cluster": name}, registry)
		}
	}
	a, _ := single(t, labelled("a"))
	b, _ := single(t, labelled("b"))
	wantSeries(2)
	if n := value(t, scrape(t, b.ClientAddr()), "muster_voters"); n != 1 {
		t.Errorf("/metrics reports %v voters", n)
	}

	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	wantSeries(1)
	again := a.cfg
	labelled("b")(&again)
	again.Tracing = Tracing{Enabled: true, Address: b.ClientAddr()} // the failed start must end the tracer too
	if _, err := Start(t.Context(), again); !errors.Is(err, muster.ErrConfig) {
		t.Fatalf("a second server with the same label: %v", err)
	}
	wantSeries(1)
	restarted, err := Start(t.Context(), a.cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer restarted.Close()
	wantSeries(2)
}

func TestProgramUsesTheNode(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) {
			c.Node.Answer = func(context.Context, cluster.NodeID, []byte) ([]byte, error) { return []byte("own"), nil }
		})
		ctx, node := patient(t), s.Node()
		for request, own := range map[string]bool{"\x80": true, "v/v1/status": false} {
			if got, err := node.Ask(ctx, node.Glance().Self, []byte(request)); err != nil || own != (string(got) == "own") {
				t.Errorf("request %q: %q, %v", request, got, err)
			}
		}
		if _, err := node.Propose(ctx, []byte("\x7f")); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("Propose: %v", err)
		}
		if err := node.Close(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-s.Done():
		case <-ctx.Done():
			t.Error("the server runs without its node")
		}
	})
}
