package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/timeline"
)

// ReadIndex calls the node's ReadIndex. For a traced request, it creates a span for
// getting the read index, and another if the member then had to catch up with that index.
func (t *Tracer) ReadIndex(ctx context.Context) (uint64, error) {
	if !sampled(ctx) {
		return t.node.ReadIndex(ctx)
	}
	var req timeline.Request
	_, span := t.tracer.Start(ctx, "read_index")
	applied, err := t.node.ReadIndex(timeline.WithRequest(ctx, &req))
	span.SetAttributes(t.route()...)
	if at := req.Confirmed.Load(); at != nil {
		span.End(trace.WithTimestamp(*at))
		_, span = t.tracer.Start(ctx, "wait_for_apply", trace.WithTimestamp(*at), trace.WithAttributes(logIndex(req.Index.Load())))
	}
	end(span, err)
	return applied, err
}

// ReadStore calls read, which reads the store, and returns its error. For a traced
// request, it creates a span for the call.
func (t *Tracer) ReadStore(ctx context.Context, read func() error) error {
	if !sampled(ctx) {
		return read()
	}
	_, span := t.tracer.Start(ctx, "read_store")
	err := read()
	end(span, err)
	return err
}
