package telemetry

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/server/internal/service"
)

// This file and the other tracing*.go files send OpenTelemetry traces of requests to a collector.
//
// Sampling, and the two outer spans of a request, are the same as in etcd. The spans
// inside them show the request's way through the cluster; docs/operate/load/tracing.md lists them.
// Spans contain keys, but no values, passwords or tokens.

// MaxSamplingRate is the sampling rate at which every request is traced.
const MaxSamplingRate = 1_000_000

// TraceConfig configures a Tracer. All fields are required.
type TraceConfig struct {
	Address      string // of the collector; see [CheckCollectorAddress]
	SamplingRate int    // how many of a million requests without a trace context are traced

	ServiceName, InstanceID, Version string

	Node     service.Node
	Timeline *timeline.Timeline // in which Node records its steps
	Log      *slog.Logger
}

// Tracer creates the spans of one member. Its methods are safe for concurrent use. Those that wrap a proposal or a read
// may be called on nil.
type Tracer struct {
	node     service.Node
	timeline *timeline.Timeline
	exporter *exporter
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer

	unsent  writeQueue // traced writes that the other members have not been told about
	pending writeQueue // traced writes for which this member has not created its spans
}

// NewTracer returns a Tracer. It does not wait for the collector. The caller must run the service that [Tracer.Service]
// returns, and call [Tracer.Close] at the end.
func NewTracer(ctx context.Context, cfg TraceConfig) (*Tracer, error) {
	exp, err := newExporter(ctx, cfg.Address, cfg.Log)
	if err != nil {
		return nil, err
	}
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(exp), // drops spans when its queue is full, so requests never wait
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(float64(cfg.SamplingRate)/MaxSamplingRate))),
		sdktrace.WithResource(resource.NewSchemaless(
			text("service.name", cfg.ServiceName), text("service.instance.id", cfg.InstanceID), text("service.version", cfg.Version),
		)),
	)
	return &Tracer{
		node: cfg.Node, timeline: cfg.Timeline, exporter: exp,
		provider: provider, tracer: provider.Tracer("github.com/musterhq/muster/server"),
	}, nil
}

// flushTimeout is how long Close waits for the collector.
const flushTimeout = 500 * time.Millisecond

// Close sends the remaining spans and closes the connection to the collector. If the
// last export failed, it drops the spans instead.
func (t *Tracer) Close() {
	t.finishWrites()
	if t.exporter.failing.Load() {
		t.exporter.abort()
	}
	defer time.AfterFunc(flushTimeout, t.exporter.abort).Stop()
	_ = t.provider.Shutdown(context.Background()) // the exporter logs its errors
}

// sampled reports whether ctx belongs to a request that is being traced.
func sampled(ctx context.Context) bool { return trace.SpanContextFromContext(ctx).IsSampled() }

// end ends a span, and marks it as failed if err is not nil.
func end(span trace.Span, err error) {
	if err != nil {
		span.SetStatus(codes.Error, sanitize(err.Error()))
	}
	span.End()
}

// maxTextBytes is the length at which keys and other strings in spans are cut off.
const maxTextBytes = 512

// sanitize truncates s to maxTextBytes and replaces invalid UTF-8. A single invalid or oversized string would fail the
// export of a whole batch of spans.
func sanitize[S string | []byte](s S) string {
	return strings.ToValidUTF8(string(s[:min(len(s), maxTextBytes)]), "\uFFFD")
}

// text returns a string attribute for a span. value may hold any bytes; it is truncated and made valid UTF-8.
func text[S string | []byte](name string, value S) attribute.KeyValue {
	return attribute.String(name, sanitize(value))
}

// route returns the attributes that say which member serves a request and which one leads.
func (t *Tracer) route() []attribute.KeyValue {
	st := t.node.Status()
	attrs := []attribute.KeyValue{text("muster.member", st.Self.Name), attribute.Int64("muster.term", int64(st.Term))}
	if leader, ok := st.Member(st.Leader); ok {
		attrs = append(attrs, text("muster.leader", leader.Name), attribute.Bool("muster.forwarded", leader.ID != st.Self.ID))
	}
	return attrs
}

func logIndex(index uint64) attribute.KeyValue { return attribute.Int64("muster.index", int64(index)) }
