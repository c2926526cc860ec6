package telemetry

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	dto "github.com/prometheus/client_model/go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// Calls counts the calls of each gRPC method. The metrics are those of
// go-grpc-middleware, which etcd uses. Counting a call takes no lock.
type Calls struct {
	methods map[string]*method // by full name; not changed while the server runs

	started, handled, received, sent *prometheus.CounterVec
	seconds                          *prometheus.HistogramVec // nil without extensive metrics
	requests                         *prometheus.HistogramVec
	readonlyTxns                     Outcomes
	unaryClients, streamClients      clientVersions
	durations                        map[string]prometheus.Observer // of the methods that have their own histogram in etcd

	slowAfter time.Duration
	slow      SlowCall
}

// SlowCall is called after a unary call that took long. err is the error for the
// client.
type SlowCall func(ctx context.Context, method string, req any, took time.Duration, err error)

type method struct {
	unary                   bool
	started, received, sent prometheus.Counter
	handled                 [int(codes.Unauthenticated) + 1]prometheus.Counter
	seconds                 prometheus.Observer // nil without extensive metrics
	duration                prometheus.Observer // of successful calls; nil for most methods
	requests                *Outcomes           // nil: etcd doesn't measure such requests
}

func newCalls(add promauto.Factory, requests *prometheus.HistogramVec, extensive bool) *Calls {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return add.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	histogram := func(name, help string, first float64, buckets int) prometheus.Observer {
		return add.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(first, 2, buckets)})
	}
	clients := counter("etcd_server_client_requests_total", "Calls and streams, by the version of etcd's Go client.",
		"type", "client_api_version")
	c := &Calls{
		unaryClients:  clientVersions{counters: clients, kind: "unary"},
		streamClients: clientVersions{counters: clients, kind: "stream"},
		durations: map[string]prometheus.Observer{
			pb.Maintenance_Hash_FullMethodName:   histogram("etcd_mvcc_hash_duration_seconds", "How long calls of Hash take.", 0.01, 15),
			pb.Maintenance_HashKV_FullMethodName: histogram("etcd_mvcc_hash_rev_duration_seconds", "How long calls of HashKV take.", 0.01, 15),
			pb.Maintenance_Defragment_FullMethodName: histogram("etcd_disk_backend_defrag_duration_seconds",
				"How long calls of Defragment take.", 0.1, 13),
			pb.Maintenance_Snapshot_FullMethodName: histogram("etcd_disk_backend_snapshot_duration_seconds",
				"How long it takes to send a snapshot to a client.", 0.01, 17),
		},
		methods: map[string]*method{}, requests: requests, readonlyTxns: outcomes(requests, "ReadonlyTxn"),
		started: counter("grpc_server_started_total", "Total number of RPCs started on the server.", labels...),
		handled: counter("grpc_server_handled_total",
			"Total number of RPCs completed on the server, regardless of success or failure.", append(labels, "grpc_code")...),
		received: counter("grpc_server_msg_received_total", "Total number of RPC stream messages received on the server.", labels...),
		sent:     counter("grpc_server_msg_sent_total", "Total number of gRPC stream messages sent by the server.", labels...),
	}
	if extensive {
		c.seconds = add.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Buckets: prometheus.DefBuckets,
			Help: "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
		}, labels)
	}
	return c
}

// Register creates the metrics for all methods of g. Call it once, after the services are registered and before the
// server runs. Unary calls that take at least slowAfter are reported to slow; a negative slowAfter disables this.
func (c *Calls) Register(g *grpc.Server, slowAfter time.Duration, slow SlowCall) {
	c.slowAfter, c.slow = slowAfter, slow
	for service, info := range g.GetServiceInfo() {
		for _, i := range info.Methods {
			labels := []string{kind(i), service, i.Name}
			m := &method{
				unary:   labels[0] == "unary",
				started: c.started.WithLabelValues(labels...), received: c.received.WithLabelValues(labels...),
				sent: c.sent.WithLabelValues(labels...), duration: c.durations["/"+service+"/"+i.Name],
			}
			for code := range m.handled { // all from the start, as in etcd: so a first failure shows as an increase
				m.handled[code] = c.handled.WithLabelValues(append(labels, codes.Code(code).String())...)
			}
			if c.seconds != nil {
				m.seconds = c.seconds.WithLabelValues(labels...)
			}
			if t := requestType(service, i.Name); t != "" {
				o := outcomes(c.requests, t)
				m.requests = &o
			}
			c.methods["/"+service+"/"+i.Name] = m
		}
	}
}

func kind(m grpc.MethodInfo) string {
	switch {
	case m.IsClientStream && m.IsServerStream:
		return "bidi_stream"
	case m.IsClientStream:
		return "client_stream"
	case m.IsServerStream:
		return "server_stream"
	}
	return "unary"
}

// requestType returns the name of a method's requests in etcd's metrics, or "" if
// etcd doesn't measure them.
func requestType(service, method string) string {
	switch service {
	case "etcdserverpb.KV":
		return strings.Replace(method, "Compact", "Compaction", 1)
	case "etcdserverpb.Auth":
		return "Auth" + strings.TrimPrefix(method, "Auth")
	}
	switch service + "/" + method {
	case "etcdserverpb.Lease/LeaseGrant", "etcdserverpb.Lease/LeaseRevoke", "etcdserverpb.Maintenance/Alarm":
		return method
	}
	return ""
}

// Unary is the interceptor that counts unary calls.
func (c *Calls) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	m := c.methods[info.FullMethod]
	if m == nil {
		return next(ctx, req)
	}
	c.unaryClients.count(ctx)
	m.started.Inc()
	m.received.Inc()
	start := time.Now()
	resp, err := next(ctx, req)
	took := time.Since(start)
	if err == nil {
		m.sent.Inc()
	}
	// A missed deadline is a failure, except in a wait for a lock or an election.
	m.end(took, err, errors.Is(ctx.Err(), context.Canceled) || ctx.Err() != nil && route.WaitsForLock(info.FullMethod))
	if t, ok := req.(*pb.TxnRequest); ok && route.ReadOnly(t) {
		c.readonlyTxns.Observe(took, err)
	} else if m.requests != nil {
		m.requests.Observe(took, err)
	}
	if c.slowAfter >= 0 && took >= c.slowAfter {
		c.slow(ctx, info.FullMethod, req, took, err)
	}
	return resp, err
}

// Stream is the interceptor that counts streams and their messages.
func (c *Calls) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	m := c.methods[info.FullMethod]
	if m == nil {
		return next(srv, s)
	}
	c.streamClients.count(s.Context())
	m.started.Inc()
	start := time.Now()
	stream := &countedStream{ServerStream: s, m: m}
	err := next(srv, stream)
	m.end(time.Since(start), err, s.Context().Err() != nil || stream.disconnected.Load())
	return err
}

// end counts a call that has ended with err. If the client has ended the call, the handler's error is only a
// consequence. The call then counts as canceled, which alerts don't take for a failure.
func (m *method) end(took time.Duration, err error, byClient bool) {
	code := status.Code(err)
	if e, ok := errors.AsType[countedError](err); ok {
		code = e.CountedCode()
	}
	switch {
	case byClient && err != nil && code != codes.ResourceExhausted: // gRPC itself ends a stream at a message that is too large
		code = codes.Canceled
	case int(code) >= len(m.handled):
		code = codes.Unknown
	}
	m.handled[code].Inc()
	if m.seconds != nil {
		m.seconds.Observe(took.Seconds())
	}
	if m.duration != nil && err == nil {
		m.duration.Observe(took.Seconds())
	}
}

// clientVersions counts the calls of one kind by the API version that their clients name.
type clientVersions struct {
	counters  *prometheus.CounterVec
	kind      string
	byVersion sync.Map // of prometheus.Counter
	versions  atomic.Int64
}

// count counts the call of ctx. Any client can name any version, so the number and length of the labels are limited.
func (c *clientVersions) count(ctx context.Context) {
	const unknown, maxVersions, maxBytes = "unknown", 64, 32
	version := unknown
	if named := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(named) > 0 {
		version = named[0]
	}
	counter, ok := c.byVersion.Load(version)
	if !ok {
		if len(version) > maxBytes || !utf8.ValidString(version) || c.versions.Add(1) > maxVersions {
			version = unknown
		}
		counter, _ = c.byVersion.LoadOrStore(version, c.counters.WithLabelValues(c.kind, version))
	}
	counter.(prometheus.Counter).Inc()
}

// countedError is an error that is counted under another code than the one that its client gets.
type countedError interface {
	error
	CountedCode() codes.Code
}

type countedStream struct {
	grpc.ServerStream
	m            *method
	disconnected atomic.Bool // sending can fail for this reason before the context ends
}

// SendMsg implements grpc.ServerStream.
func (s *countedStream) SendMsg(msg any) error {
	err := s.ServerStream.SendMsg(msg)
	if err == nil {
		s.m.sent.Inc()
	} else if status.Code(err) == codes.Unavailable {
		s.disconnected.Store(true)
	}
	return err
}

// RecvMsg implements grpc.ServerStream.
func (s *countedStream) RecvMsg(msg any) error {
	err := s.ServerStream.RecvMsg(msg)
	if err == nil {
		s.m.received.Inc()
	}
	return err
}

// Has reports whether name is the full name of one of the server's methods.
func (c *Calls) Has(name string) bool { return c.methods[name] != nil }

// IsUnary reports whether name is the full name of a method that is not a stream.
func (c *Calls) IsUnary(name string) bool {
	m := c.methods[name]
	return m != nil && m.unary
}

// Busy reports whether a unary call is in flight.
func (c *Calls) Busy() bool {
	for name, m := range c.methods {
		if m.unary && c.InFlight(name) > 0 {
			return true
		}
	}
	return false
}

// InFlight returns how many calls of a method are in flight.
func (c *Calls) InFlight(name string) int {
	m, ended := c.methods[name], 0
	for _, h := range m.handled { // before started: a call that starts meanwhile is in flight
		ended += count(h)
	}
	return count(m.started) - ended
}

func count(c prometheus.Counter) int {
	var m dto.Metric
	_ = c.Write(&m) // it never fails for a counter
	return int(m.GetCounter().GetValue())
}
