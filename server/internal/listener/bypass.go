package listener

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// etcd's Go client sends its calls to its endpoints in turn, and logs in before each attempt to open a stream. If one of
// two endpoints refuses calls, every login goes to the other, and every stream to the one that refuses. Other calls of
// the client would change that order. If there are none, only an endpoint without a connection is skipped.

const (
	// maxRefusedStreams is how many streams in a row may be refused on a connection before it is closed.
	maxRefusedStreams = 3
	// reconnectDelay is how long the client then can't connect again. It must be long enough for a login.
	reconnectDelay = time.Second
)

// bypass delays the next connection from one host.
type bypass struct {
	host  string
	until time.Time
}

// callCounts describes the gRPC calls of a connection.
type callCounts struct {
	inFlight atomic.Int32 // calls that a client would not repeat if the connection were closed
	refused  atomic.Int32 // streams since the last such call
}

// RefusedStream records that a stream of a client that has logged in elsewhere was refused. If that is all that happens
// on its connection, RefusedStream closes the connection, and keeps the client away while it opens the stream elsewhere.
func RefusedStream(ctx context.Context) {
	c := connOfCall(ctx)
	if c != nil && c.bypass != nil && c.calls.refused.Add(1) >= maxRefusedStreams && c.calls.inFlight.Load() == 0 {
		c.bypass.Store(&bypass{c.host, time.Now().Add(reconnectDelay)})
		localAddr{c}.Abort()
	}
}

// awaitBypass delays a new connection if [RefusedStream] has just closed one from the same host.
func (s *Splitter) awaitBypass(ctx context.Context, host string) {
	if b := s.bypass.Load(); b != nil && b.host == host && s.bypass.CompareAndSwap(b, nil) {
		_ = wait.Sleep(ctx, time.Until(b.until)) // if ctx ends, the connection is closed
	}
}
