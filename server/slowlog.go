package server

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/peer"
)

// slowLogInterval is the minimum time between two lines about slow calls: often,
// many calls are slow at once.
const slowLogInterval = time.Second

// slowLog logs slow gRPC calls. It is safe for concurrent use.
type slowLog struct {
	log     *slog.Logger
	exempt  func(method string) bool // reports the methods that are never logged
	limit   *rate.Limiter
	omitted atomic.Int64 // slow calls since the last line
}

func newSlowLog(log *slog.Logger, exempt func(method string) bool) *slowLog {
	return &slowLog{log: log, exempt: exempt, limit: rate.NewLimiter(rate.Every(slowLogInterval), 1)}
}

// add logs a slow call, unless another call was logged within slowLogInterval. It ignores
// Lock and Campaign, which are meant to block.
func (l *slowLog) add(ctx context.Context, method string, req any, took time.Duration, err error) {
	if method == "/v3lockpb.Lock/Lock" || method == "/v3electionpb.Election/Campaign" {
		return // their purpose is to wait
	}
	if l.exempt(method) {
		return
	}
	if !l.limit.Allow() {
		l.omitted.Add(1)
		return
	}
	attrs := []any{"method", method, "took", took.Round(time.Millisecond)}
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		attrs = append(attrs, "addr", p.Addr.String())
	}
	if r, ok := req.(interface{ GetKey() []byte }); ok {
		attrs = append(attrs, "key", shorten(r.GetKey()))
	}
	if r, ok := req.(interface{ GetRangeEnd() []byte }); ok && len(r.GetRangeEnd()) > 0 {
		attrs = append(attrs, "range_end", shorten(r.GetRangeEnd()))
	}
	if err != nil {
		attrs = append(attrs, "err", err)
	}
	if omitted := l.omitted.Swap(0); omitted > 0 {
		attrs = append(attrs, "others", omitted)
	}
	l.log.Warn("a request took long", attrs...)
}

// shorten returns at most the first 100 bytes of a key.
func shorten(key []byte) string {
	if len(key) > 100 {
		return string(key[:100]) + "…"
	}
	return string(key)
}
