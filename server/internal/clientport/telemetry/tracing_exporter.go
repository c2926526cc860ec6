package telemetry

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// CheckCollectorAddress validates a trace collector's address. Valid forms are HOST:PORT, http://HOST:PORT, https://HOST:PORT,
// and gRPC's unix:FILE and dns:///HOST:PORT.
func CheckCollectorAddress(address string) error {
	_, err := endpoint(address)
	return err
}

// endpoint returns the options with which an exporter connects to address.
func endpoint(address string) ([]otlptracegrpc.Option, error) {
	if strings.HasPrefix(address, "unix:") || strings.HasPrefix(address, "dns:") {
		return []otlptracegrpc.Option{otlptracegrpc.WithEndpoint(address), otlptracegrpc.WithInsecure()}, nil
	}
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	if err == nil {
		_, err = strconv.ParseUint(u.Port(), 10, 16)
	}
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.User != nil || strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("want HOST:PORT of a collector that accepts OTLP over gRPC, or https://HOST:PORT for TLS")
	}
	return []otlptracegrpc.Option{otlptracegrpc.WithEndpointURL(address)}, nil
}

// exporter wraps the OTLP exporter so that exports can be aborted, and so that their
// errors go to the member's log.
type exporter struct {
	sdktrace.SpanExporter
	log     *slog.Logger
	failing atomic.Bool // the last export failed
	aborted context.Context
	abort   context.CancelFunc // ends the current export and all later ones
}

func newExporter(ctx context.Context, address string, log *slog.Logger) (*exporter, error) {
	options, err := endpoint(address)
	if err != nil {
		return nil, err
	}
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 10 * time.Second}
	reconnect.Backoff.MaxDelay = 5 * time.Second // the default is two minutes
	otlp, err := otlptracegrpc.New(ctx, append(options,
		otlptracegrpc.WithDialOption(grpc.WithConnectParams(reconnect)),
		otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{Enabled: false}), // retries would delay shutdown
	)...)
	if err != nil {
		return nil, err
	}
	e := &exporter{SpanExporter: otlp, log: log.With("collector", address)}
	e.aborted, e.abort = context.WithCancel(context.Background())
	return e, nil
}

// ExportSpans implements sdktrace.SpanExporter. It logs when exports begin to fail and
// when they work again. It returns no error, because the SDK would print each one.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.aborted, cancel)()
	err := e.SpanExporter.ExportSpans(ctx, spans)
	switch failedBefore := e.failing.Swap(err != nil); {
	case err != nil && !failedBefore:
		e.log.Warn("traces can't be sent, and are dropped until the collector accepts them", "err", err)
	case err == nil && failedBefore:
		e.log.Info("traces are being sent again")
	}
	return nil
}
