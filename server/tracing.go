package server

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
	"github.com/musterhq/muster/server/internal/service"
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
	ctx context.Context, node service.Node, times *timeline.Timeline, log *slog.Logger,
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
