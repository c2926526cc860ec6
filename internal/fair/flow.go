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

// Flow is the fair-queuing key of a request: its client, key prefix and connection. The zero Flow is used for the
// member's own requests.
type Flow struct {
	User   string // empty without authentication
	Host   string // it tells clients apart only if User is empty
	Prefix string // see [Prefix]
	Conn   any    // the client's connection; it must be comparable
}

// Prefix returns the part of a key by which requests are grouped for fair queuing: its first few path segments, each
// ending in a slash.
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

// Request carries the fair-queuing state of a client's request from the server to the node and the store. Only the
// goroutine that handles the request may change it.
type Request struct {
	Handler
	Cost   time.Duration // the estimated time to apply its command, in addition to what the command's size suggests
	Waited time.Duration // how long it has waited in queues
	Growth int64         // the bytes that its command may add to the store; 0: the command may use the reserve of disk space

	// RangeCost returns an estimated apply time to add to Cost. Unlike Cost, the estimate may change while the request
	// waits. RangeCost may be nil. Any goroutine may call it.
	RangeCost func() time.Duration
}

// CommandCost returns the estimated processing time of the request's command, which has the given size. r may be nil.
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

// Handler has the methods that the server implements for each [Request].
type Handler interface {
	// Flow returns the request's fair-queuing key. It is called only if the request may have to wait.
	Flow() Flow
	// Yield pauses the request if fair queuing gives the processor to other requests first.
	Yield()
}

// RequestKey is the context key of a *[Request].
type RequestKey struct{}

// RequestOf returns the client's request to which ctx belongs, or nil.
func RequestOf(ctx context.Context) *Request {
	r, _ := ctx.Value(RequestKey{}).(*Request)
	return r
}

// First returns a context whose commands are treated as internal to the member, and so take priority over clients'.
func First(ctx context.Context) context.Context { return context.WithValue(ctx, RequestKey{}, nil) }

// Yield lets other requests run ahead of a long read if it is their turn, and then returns ctx.Err(). A long read
// should call it often, and must not hold a lock that other reads need.
func Yield(ctx context.Context) error {
	if r := RequestOf(ctx); r != nil {
		r.Yield()
	}
	return ctx.Err()
}
