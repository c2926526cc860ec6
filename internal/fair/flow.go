package fair

import (
	"bytes"
	"context"
	"time"
)

const (
	prefixLevels   = 3   // enough for /cluster/registry/events/
	maxPrefixBytes = 100 // keys may be as long as a request
)

// Flow identifies the requests that share a turn in a [Queue]. The zero Flow is that of the member itself.
type Flow struct {
	User   string // empty without authentication
	Host   string // it tells clients apart only if User is empty
	Prefix string // see [Prefix]
	Conn   any    // the client's connection; it must be comparable
}

// Prefix returns the part of a key that belongs to its flow: the first levels that end with a slash.
func Prefix(key []byte) []byte {
	key = key[:min(len(key), maxPrefixBytes)]
	n := 0
	for level := 0; level < prefixLevels && n < len(key); level++ {
		i := bytes.IndexByte(key[n+1:], '/') // a leading slash ends no level
		if i < 0 {
			break
		}
		n += i + 2
	}
	return key[:n]
}

// Request is what a server tells its node and its store about a client's request. Only the goroutine that handles
// the request may change it.
type Request struct {
	Handler
	Cost   time.Duration // the estimated time to apply its command, in addition to what the command's size suggests
	Waited time.Duration // how long it has waited in queues

	// RangeCost returns a further cost, whose estimate may change while the request waits. It may be nil. Any
	// goroutine may call it.
	RangeCost func() time.Duration
}

// CommandCost returns the cost of the request's command, which has the given size. r may be nil.
func (r *Request) CommandCost(size int) time.Duration {
	if r == nil {
		return CostOf(1, size)
	}
	cost := CostOf(1, size) + r.Cost
	if r.RangeCost != nil {
		cost += r.RangeCost()
	}
	return cost
}

// Handler is the server's side of a [Request].
type Handler interface {
	// Flow returns the request's flow. It is called only if the request may have to wait.
	Flow() Flow
	// Yield lets other flows use the processor, if it is their turn.
	Yield()
}

// RequestKey is the context key of a *[Request].
type RequestKey struct{}

// RequestOf returns the client's request to which ctx belongs, or nil.
func RequestOf(ctx context.Context) *Request {
	r, _ := ctx.Value(RequestKey{}).(*Request)
	return r
}

// First returns a context whose commands count as the member's own, and so go before those of clients.
func First(ctx context.Context) context.Context { return context.WithValue(ctx, RequestKey{}, nil) }

// Yield is called often during a long read. It pauses the read while other flows have their turn, and returns the
// error of ctx. The caller must hold no lock that another read needs.
func Yield(ctx context.Context) error {
	if r := RequestOf(ctx); r != nil {
		r.Yield()
	}
	return ctx.Err()
}
