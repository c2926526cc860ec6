package telemetry

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/server/internal/service"
)

// ReadIndex calls the node's ReadIndex. For a traced request, it creates a span for
// getting the read index, and another if the member then had to catch up with that index.
func (t *Tracer) ReadIndex(ctx context.Context, node service.Node) (uint64, error) {
	if t == nil || !sampled(ctx) {
		return node.ReadIndex(ctx)
	}
	var req timeline.Request
	_, span := t.tracer.Start(ctx, "read_index")
	applied, err := node.ReadIndex(timeline.WithRequest(ctx, &req))
	span.SetAttributes(t.route()...)
	if at := req.Confirmed.Load(); at != nil {
		span.End(trace.WithTimestamp(*at))
		_, span = t.tracer.Start(ctx, "wait_for_apply", trace.WithTimestamp(*at), trace.WithAttributes(logIndex(req.Index.Load())))
	}
	end(span, err)
	return applied, err
}

// ReadStore starts a span for a read of the store, if the request is traced. The caller must pass the read's error to
// the result. A read that has to be repeated with more memory has not failed.
func (t *Tracer) ReadStore(ctx context.Context) func(error) {
	if t == nil || !sampled(ctx) {
		return func(error) {}
	}
	_, span := t.tracer.Start(ctx, "read_store")
	return func(err error) {
		if errors.As(err, new(*kv.SizeError)) {
			err = nil
		}
		end(span, err)
	}
}
