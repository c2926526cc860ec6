package server

import (
	"cmp"
	"context"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
	"github.com/musterhq/muster/statemachine"
)

// Tracing configures OpenTelemetry traces of requests. Spans contain keys, but no values.
type Tracing struct {
	// Enabled turns tracing on. Without it, the other fields are ignored.
	Enabled bool
	// Address is the host:port of a collector that accepts OTLP over gRPC. An address
	// that begins with https:// uses TLS. Default: localhost:4317.
	Address string
	// ServiceName is the name of the service in traces. Default: muster.
	ServiceName string
	// InstanceID identifies this member in traces. Default: the name of the node.
	InstanceID string
	// SamplingRate is the number of requests traced per million. If a request carries a trace context, the caller's
	// sampling decision applies instead. Default: 0, as in etcd.
	SamplingRate int
}

func (t Tracing) address() string { return cmp.Or(t.Address, "localhost:4317") }

func (t Tracing) validate() error {
	if !t.Enabled {
		return nil
	}
	if t.SamplingRate < 0 || t.SamplingRate > telemetry.MaxSamplingRate {
		return invalid("{--distributed-tracing-sampling-rate} %d: want 0 to %d", t.SamplingRate, telemetry.MaxSamplingRate)
	}
	if err := telemetry.CheckCollectorAddress(t.address()); err != nil {
		return invalid("{--distributed-tracing-address} %q: %w", t.Address, err)
	}
	return nil
}

// newTracer returns a tracer that builds spans from the node's timeline. The logger may be nil.
func (t Tracing) newTracer(
	ctx context.Context, node telemetry.Node, times *timeline.Timeline, log *slog.Logger,
) (*telemetry.Tracer, error) {
	log.Info("sending traces", "collector", t.address(), "sampled_per_million", t.SamplingRate)
	return telemetry.NewTracer(ctx, telemetry.TraceConfig{
		Address: t.address(), SamplingRate: t.SamplingRate,
		ServiceName: cmp.Or(t.ServiceName, "muster"), InstanceID: cmp.Or(t.InstanceID, node.Status().Self.Name), Version: muster.Version,
		Node: node, Timeline: times, Log: log,
	})
}

// onBehalf returns the context for the requests that the Lock and Election services make
// for a caller. The requests belong to the caller's user and to the caller's trace.
func (s *Server) onBehalf(ctx context.Context) context.Context {
	ctx = s.api.OnBehalf(ctx)
	if s.tracer != nil {
		ctx = telemetry.Outgoing(ctx)
	}
	return ctx
}

// tracedNode passes proposals and reads to the node through the tracer.
type tracedNode struct {
	member
	tracer *telemetry.Tracer
}

// Propose implements etcdapi.Node.
func (n tracedNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	return n.tracer.Propose(ctx, command)
}

// ReadIndex implements etcdapi.Node.
func (n tracedNode) ReadIndex(ctx context.Context) (uint64, error) { return n.tracer.ReadIndex(ctx) }

// tracedStore creates spans for reads of the store.
type tracedStore struct {
	etcdapi.Store
	tracer *telemetry.Tracer
}

// RangeWithin implements etcdapi.Store.
func (s tracedStore) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	if maxBytes <= 0 { // it only measures the response
		return s.Store.RangeWithin(ctx, r, maxBytes)
	}
	return traceRead(ctx, s.tracer, func() (*pb.RangeResponse, error) { return s.Store.RangeWithin(ctx, r, maxBytes) })
}

// ReadTxnWithin implements etcdapi.Store.
func (s tracedStore) ReadTxnWithin(ctx context.Context, r *pb.TxnRequest, maxBytes int64) (*pb.TxnResponse, error) {
	return traceRead(ctx, s.tracer, func() (*pb.TxnResponse, error) { return s.Store.ReadTxnWithin(ctx, r, maxBytes) })
}

// traceRead calls read in a tracing span, and returns its results. If the error only says that the read needs more
// memory, the span is not marked as failed.
func traceRead[Resp any](ctx context.Context, t *telemetry.Tracer, read func() (Resp, error)) (resp Resp, err error) {
	_ = t.ReadStore(ctx, func() error {
		if resp, err = read(); needsMemory(err) {
			return nil
		}
		return err
	})
	return resp, err
}

// RangeStream implements etcdapi.Store.
func (s tracedStore) RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	return s.tracer.ReadStore(ctx, func() error { return s.Store.RangeStream(ctx, r, chunk, send) })
}
