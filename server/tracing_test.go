package server

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

// collector receives spans over OTLP.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	addr  string
	mu    sync.Mutex
	spans []span
}

// span is a received span.
type span struct {
	*tracepb.Span
	attrs map[string]string // of the span and of its resource
}

func startCollector(t *testing.T) *collector {
	t.Helper()
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "20") // milliseconds
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, g := &collector{addr: l.Addr().String()}, grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(g, c)
	go g.Serve(l)
	t.Cleanup(g.Stop)
	return c
}

func (c *collector) Export(_ context.Context, r *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, res := range r.ResourceSpans {
		for _, scope := range res.ScopeSpans {
			for _, s := range scope.Spans {
				c.spans = append(c.spans, span{s, attributeMap(slices.Concat(s.Attributes, res.Resource.Attributes))})
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func attributeMap(attrs []*commonpb.KeyValue) map[string]string {
	m := map[string]string{}
	for _, a := range attrs {
		a.Value.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			m[a.Key] = v.String()
			return true
		})
	}
	return m
}

func (c *collector) all() []span {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.spans)
}

// child waits for a child of parent with the given name and attributes, written as key=value.
func (c *collector) child(t *testing.T, parent span, name string, attrs ...string) span {
	t.Helper()
	var found span
	eventually.NoError(t, "the span arrives", func() error {
		for _, found = range c.all() {
			differs := func(attr string) bool {
				k, v, _ := strings.Cut(attr, "=")
				return found.attrs[k] != v
			}
			below := slices.Equal(found.TraceId, parent.TraceId) && slices.Equal(found.ParentSpanId, parent.SpanId)
			if found.Name == name && below && !slices.ContainsFunc(attrs, differs) {
				return nil
			}
		}
		return missingSpan{c, fmt.Sprintf("%s %q below %q", name, attrs, parent.Name)}
	})
	return found
}

// missingSpan is an error that formats the received spans only when it is printed.
type missingSpan struct {
	c    *collector
	want string
}

func (m missingSpan) Error() string { return fmt.Sprintf("no span %s among %v", m.want, m.c.all()) }

// callerSpan is the span of the client in these tests.
var callerSpan = span{Span: &tracepb.Span{Name: "caller", TraceId: []byte("0123456789abcdef"), SpanId: []byte("01234567")}}

// traceparent returns the header for callerSpan. flags is 01 if the caller samples the trace, or 00.
func traceparent(flags string) string {
	return "00-" + hex.EncodeToString(callerSpan.TraceId) + "-" + hex.EncodeToString(callerSpan.SpanId) + "-" + flags
}

func withTraceparent(t *testing.T, header string) context.Context {
	return metadata.AppendToOutgoingContext(t.Context(), "traceparent", header)
}

// succeeds returns a function that ends the test if a request has failed.
func succeeds(t testing.TB) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestTracesHaveEtcdsSpansAndNoSecrets(t *testing.T) {
	c := startCollector(t)
	s, _ := single(t, func(cfg *Config) { cfg.Tracing = Tracing{Enabled: true, Address: c.addr} })
	cli, ok := dial(t, s.ClientAddr(), nil), succeeds(t)
	ctx, endStreams := context.WithCancel(withTraceparent(t, traceparent("01")))
	defer endStreams()
	ok(cli.Put(ctx, "k\xff"+strings.Repeat("x", 1<<20), "secret"))
	ok(cli.Txn(ctx).If(clientv3.Compare(clientv3.Value("c"), "=", "secret")).Then(clientv3.OpPut("p", "secret"), clientv3.OpGet("g")).Commit())
	ok(cli.Get(ctx, "k", clientv3.WithPrefix()))
	ok(cli.Delete(ctx, "d"))
	ok(cli.Compact(ctx, 2))
	ok(cli.UserAdd(ctx, "alice", "secret"))
	lease, err := cli.Grant(ctx, 600)
	ok(lease, err)
	ok(cli.KeepAliveOnce(ctx, lease.ID))
	ok(cli.Revoke(ctx, lease.ID))
	stream, err := pb.NewKVClient(cli.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte("s")})
	ok(stream, err)
	ok(stream.Recv())
	<-cli.Watch(ctx, "w", clientv3.WithCreatedNotify())
	eventually.True(t, "the watch has a span", func() bool {
		return slices.ContainsFunc(c.all(), func(s span) bool { return s.Name == "watch" })
	})
	endStreams()

	id := fmt.Sprint("id=", lease.ID)
	for _, want := range []struct{ method, name, attrs, children string }{
		{"KV/Put", "put", "key=k\uFFFD" + strings.Repeat("x", 510), "propose"},
		{"KV/Txn", "txn", "compare_first_key=c success_first_key=p success_first_type=put success_len=2 read_only=false", "propose"},
		{"KV/Range", "range", "range_begin=k range_end=l", "read_index read_store"},
		{"KV/RangeStream", "range_streaming", "range_begin=s", "read_index read_store"},
		{"KV/DeleteRange", "delete_range", "range_begin=d", "propose"},
		{"KV/Compact", "compact", "rev=2", "propose"},
		{"Auth/UserAdd", "propose", "muster.leader=n1 muster.forwarded=false", ""},
		{"Lease/LeaseGrant", "lease_grant", "ttl=600 " + id, "propose"},
		{"Lease/LeaseKeepAlive", "lease_renew", id, ""},
		{"Lease/LeaseRevoke", "lease_revoke", id, "propose"},
		{"Watch/Watch", "watch", "key=w", ""},
	} {
		rpc := c.child(t, callerSpan, "etcdserverpb."+want.method, "service.name=muster", "service.instance.id=n1")
		request := c.child(t, rpc, want.name, strings.Fields(want.attrs)...)
		for name := range strings.FieldsSeq(want.children) {
			c.child(t, request, name)
		}
	}
	for _, s := range c.all() {
		if strings.Contains(s.String(), "secret") {
			t.Errorf("a value or password is in %v", s)
		}
	}
}

func TestTraceContinuesThroughJSONAndLocks(t *testing.T) {
	c := startCollector(t)
	s, _ := single(t, func(cfg *Config) { cfg.Tracing = Tracing{Enabled: true, Address: c.addr} })
	inJSON(t, s.ClientAddr(), "/v3/lock/lock", `{"name":"YQ=="}`, "traceparent", traceparent("01"), "tracestate", "a=b")
	lock := c.child(t, callerSpan, "v3lockpb.Lock/Lock")
	if txn := c.child(t, lock, "etcdserverpb.KV/Txn"); txn.TraceState != "a=b" {
		t.Errorf("trace state %q, want a=b", txn.TraceState)
	}
}

func TestTraceSampling(t *testing.T) {
	for rate, want := range map[int][]string{0: {"sampled"}, 1e6: {"none", "invalid", "sampled"}} {
		c := startCollector(t)
		s, _ := single(t, func(cfg *Config) { cfg.Tracing = Tracing{Enabled: true, Address: c.addr, SamplingRate: rate} })
		cli, ok := dial(t, s.ClientAddr(), nil), succeeds(t)
		ok(cli.Put(t.Context(), "none", ""))
		ok(cli.Put(withTraceparent(t, "nonsense"), "invalid", ""))
		ok(cli.Put(withTraceparent(t, traceparent("00")), "not sampled", ""))
		ok(cli.Put(withTraceparent(t, traceparent("01")), "sampled", ""))
		c.child(t, callerSpan, "etcdserverpb.KV/Put")
		var got []string
		for _, s := range c.all() {
			if s.Name == "put" {
				got = append(got, s.attrs["key"])
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("rate %d: traced %q, want %q", rate, got, want)
		}
	}
}

func TestTracesAreSentAtShutdown(t *testing.T) {
	c := startCollector(t)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "3600000")
	s, log := single(t, func(cfg *Config) { cfg.Tracing = Tracing{Enabled: true, Address: c.addr, SamplingRate: 1e6} })
	succeeds(t)(dial(t, s.ClientAddr(), nil).Put(t.Context(), "k", ""))
	s.Close()
	// On a busy machine, the export may run out of time.
	if len(c.all()) == 0 && !strings.Contains(log.String(), "traces can't be sent") {
		t.Error("the remaining spans were not sent")
	}
}

func TestDeadTraceCollectorDelaysNothing(t *testing.T) {
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "8")
	t.Setenv("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "2")
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for name, addr := range map[string]string{"is silent": silent.Addr().String(), "refuses connections": loopback.Addrs(t, 1)[0]} {
		s, log := single(t, func(cfg *Config) { cfg.Tracing = Tracing{Enabled: true, Address: addr, SamplingRate: 1e6} })
		cli, began := dial(t, s.ClientAddr(), nil), time.Now()
		for range 20 {
			succeeds(t)(cli.Get(t.Context(), "k"))
		}
		s.Close()
		if took := time.Since(began); took > 8*time.Second { // an export times out after 10 s
			t.Errorf("the collector %s: requests and shutdown took %v", name, took)
		}
		if n := strings.Count(log.String(), "traces can't be sent"); n != 1 {
			t.Errorf("the collector %s: %d warnings, want 1:\n%s", name, n, log)
		}
	}
}

func TestTracingConfig(t *testing.T) {
	for cfg, valid := range map[Tracing]bool{
		{}: true, {SamplingRate: 1e6}: true, {SamplingRate: 1e6 + 1}: false, {SamplingRate: -1}: false,
		{Address: "[::1]:1"}: true, {Address: "https://localhost:1/"}: true, {Address: "unix:///a"}: true,
		{Address: "localhost"}: false, {Address: "ftp://localhost:1"}: false, {Address: "http://localhost:1/v1/traces"}: false,
	} {
		if err := cfg.validate(); err != nil {
			t.Errorf("%+v: %v, although tracing is off", cfg, err)
		}
		cfg.Enabled = true
		if err := cfg.validate(); errors.Is(err, muster.ErrConfig) == valid {
			t.Errorf("%+v: error %v, want valid = %v", cfg, err, valid)
		}
	}
}
