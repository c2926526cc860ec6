package telemetry

import (
	"context"
	"net/http"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
)

// Option returns the option with which a gRPC server starts a span for each call.
func (t *Tracer) Option() grpc.ServerOption {
	return grpc.StatsHandler(otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(t.provider),
		otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
		otelgrpc.WithPropagators(propagation.TraceContext{}),
		// Don't trace invalid method names: the method becomes the span's name, and a client may send any bytes.
		otelgrpc.WithFilter(func(i *stats.RPCTagInfo) bool { return sanitize(i.FullMethodName) == i.FullMethodName }),
	))
}

// ForwardHeaders returns a handler that copies the trace context of an HTTP request to the
// headers that the JSON gateway passes on to the gRPC server, and then calls next.
func ForwardHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range (propagation.TraceContext{}).Fields() {
			if v := r.Header.Get(name); v != "" {
				r.Header.Set("Grpc-Metadata-"+name, v)
			}
		}
		next.ServeHTTP(w, r)
	})
}

// Outgoing returns a context for gRPC calls that continue the trace in ctx.
func Outgoing(ctx context.Context) context.Context {
	headers := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, headers)
	for name, v := range headers {
		ctx = metadata.AppendToOutgoingContext(ctx, name, v)
	}
	return ctx
}

// Unary is the interceptor that adds etcd's span for the request to the trace of a unary call.
func (t *Tracer) Unary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if !sampled(ctx) {
		return next(ctx, req)
	}
	name, attrs := describe(req)
	if name == "" {
		return next(ctx, req)
	}
	ctx, span := t.tracer.Start(ctx, name, trace.WithAttributes(attrs...))
	defer span.End() // the span of the gRPC call has the status
	resp, err := next(ctx, req)
	if grant, ok := resp.(*pb.LeaseGrantResponse); ok && err == nil {
		span.SetAttributes(attribute.Int64("id", grant.GetID())) // the server may have chosen the ID
	}
	return resp, err
}

// Stream is like [Tracer.Unary] for the requests of a stream.
func (t *Tracer) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if !sampled(s.Context()) {
		return next(srv, s)
	}
	switch info.FullMethod {
	case pb.KV_RangeStream_FullMethodName:
		ctx, span := t.tracer.Start(s.Context(), "range_streaming")
		defer span.End()
		s = &rangeStream{s, ctx}
	case pb.Watch_Watch_FullMethodName, pb.Lease_LeaseKeepAlive_FullMethodName:
		requests := &requestStream{ServerStream: s, tracer: t.tracer}
		defer requests.endAll()
		s = requests
	}
	return next(srv, s)
}

// rangeStream adds the attributes of a RangeStream request to the span in ctx.
type rangeStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (s *rangeStream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream.
func (s *rangeStream) RecvMsg(msg any) error {
	if err := s.ServerStream.RecvMsg(msg); err != nil {
		return err
	}
	_, attrs := describe(msg)
	trace.SpanFromContext(s.ctx).SetAttributes(attrs...)
	return nil
}

// requestStream creates a span for each request that creates a watch or renews a lease.
// The span ends with the response. Responses are sent in the order of the requests.
type requestStream struct {
	grpc.ServerStream
	tracer trace.Tracer

	mu   sync.Mutex
	open []trace.Span // oldest first
}

// RecvMsg implements grpc.ServerStream.
func (s *requestStream) RecvMsg(msg any) error {
	if err := s.ServerStream.RecvMsg(msg); err != nil {
		return err
	}
	if name, attrs := describe(msg); name != "" {
		_, span := s.tracer.Start(s.Context(), name, trace.WithAttributes(attrs...))
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open = append(s.open, span)
	}
	return nil
}

// SendMsg implements grpc.ServerStream.
func (s *requestStream) SendMsg(msg any) error {
	watch, _ := msg.(*pb.WatchResponse)
	if _, renewed := msg.(*pb.LeaseKeepAliveResponse); renewed || watch.GetCreated() {
		s.endOldest()
	}
	return s.ServerStream.SendMsg(msg)
}

func (s *requestStream) endOldest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) > 0 {
		s.open[0].End()
		s.open = s.open[1:]
	}
}

func (s *requestStream) endAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, span := range s.open {
		span.End()
	}
	s.open = nil
}
