package listener

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/descriptors"
)

// This file tells package descriptors which connections are in use, so that it closes only idle ones.

// slotOf returns c's slot in the file descriptor pool, or nil if c uses no descriptor.
func slotOf(c net.Conn) *descriptors.Slot {
	for {
		switch outer := c.(type) {
		case *descriptors.Conn:
			return outer.Slot
		case *conn:
			return outer.slot
		case *tls.Conn:
			c = outer.NetConn()
		case *offeringConn:
			c = outer.Conn
		case *optionalConn:
			c = outer.Conn
		default:
			return nil
		}
	}
}

// connOfCall returns the connection on which a gRPC call has arrived, or nil if it is not from a [Splitter].
func connOfCall(ctx context.Context) *conn {
	if p, ok := peer.FromContext(ctx); ok {
		if local, ok := p.LocalAddr.(localAddr); ok {
			return local.conn
		}
	}
	return nil
}

// TrackUnary is the interceptor that marks a connection as in use while it has a unary call in flight.
func TrackUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if c := connOfCall(ctx); c != nil {
		c.beginCall()
		defer c.endCall()
	}
	return next(ctx, req)
}

// TrackStream is like [TrackUnary] for streams. When the process is short of file descriptors, it refuses long-lived
// streams such as watches, which would keep a descriptor in use indefinitely.
func TrackStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	switch c := connOfCall(ss.Context()); {
	case c == nil:
	case info.FullMethod == "/etcdserverpb.Maintenance/Snapshot", info.FullMethod == "/etcdserverpb.KV/RangeStream":
		c.beginCall()
		defer c.endCall()
	default:
		if err := c.slot.BeginStream(); err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		defer c.slot.EndStream()
	}
	return next(srv, ss)
}

// beginCall marks c as in use by a call that ends by itself, until endCall is called.
func (c *conn) beginCall() {
	c.callsBegun.Add(1)
	c.slot.BeginRequest()
}

func (c *conn) endCall() {
	c.slot.EndRequest()
	c.callsEnded.Add(1)
}

type slotKey struct{}

// WithSlot returns a context for the requests on c, through which [TrackRequests] can mark c as in use.
func WithSlot(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, slotKey{}, slotOf(c))
}

// TrackRequests wraps an HTTP handler to mark a connection as in use during each request, like [TrackUnary].
func TrackRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		slot, _ := r.Context().Value(slotKey{}).(*descriptors.Slot)
		if isEndless(r) {
			if err := slot.BeginStream(); err != nil {
				w.Header().Set("Connection", "close")
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			defer slot.EndStream()
		} else {
			slot.BeginRequest()
			defer slot.EndRequest()
		}
		next.ServeHTTP(w, r)
	})
}

// isEndless reports whether a request to the JSON API may last until its client ends it.
func isEndless(r *http.Request) bool {
	path, ok := strings.CutPrefix(r.URL.Path, "/v3/")
	if !ok {
		path, ok = strings.CutPrefix(r.URL.Path, "/v3beta/")
	}
	renews := path == "lease/keepalive" && r.ContentLength < 0 // the client sends a request for each renewal
	webSocket := strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
	return ok && (path == "watch" || path == "election/observe" || renews || webSocket)
}
