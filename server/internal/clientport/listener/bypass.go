package listener

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// etcd's Go client sends its calls to its endpoints in turn, and logs in before each attempt to open a stream. Suppose
// that it has two endpoints and nothing else to send, and that one endpoint refuses streams. Then every login goes to
// the endpoint that serves, and every stream to the one that refuses. The client skips only an endpoint to which it has
// no connection. No refusal can end that loop, because the refusal is what causes it.

const (
	// quietTime is how long a connection must have had no unary calls before it is closed. Closing a connection
	// that is in use would fail the writes that are on their way. A write that is sent at the very moment still fails.
	quietTime = 500 * time.Millisecond
	// reconnectDelay is how long the client then can't connect again. It must be long enough for a login.
	reconnectDelay = time.Second
)

// refusal describes a refused stream.
type refusal struct {
	at    time.Time
	token string // the client's login token
	calls int64  // conn.callsEnded at that time
}

// bypass delays the next connection from one host. There is one for the whole port, so many clients need seconds to move.
type bypass struct {
	host  string
	until time.Time
}

// RefusedStream records that a stream with the given login token was refused. If the client keeps logging in at another
// endpoint and opening its stream here, RefusedStream closes the connection and delays the client's next one.
func RefusedStream(ctx context.Context, token string) {
	c := connOfCall(ctx)
	if c == nil || c.bypass == nil {
		return
	}
	switch first := c.firstRefusal.Load(); {
	case first == nil || first.calls != c.callsBegun.Load(): // a call was in flight, or has begun since
		c.firstRefusal.Store(&refusal{time.Now(), token, c.callsEnded.Load()})
	case first.token != token && time.Since(first.at) >= quietTime: // a login here would have counted as a call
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
