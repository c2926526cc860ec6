package transport

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/descriptors"
)

// conn is an open connection of a [Transport].
type conn struct {
	net.Conn
	stream  net.Conn // for reads and writes: Conn, or what acceptStream has put in its place
	t       *Transport
	nth     int                     // how many accepted connections were open, including this one; 0: this node has dialled
	from    cluster.NodeID          // the peer that uses it for more than one request, or 0; guarded by t.mu
	slot    *descriptors.Slot       // of an accepted connection, until it is known to come from a peer; may be nil
	traffic atomic.Pointer[traffic] // nil: the other side is not a peer
	writing chan struct{}           // has an element during writeFrame; waiting for a mutex would stop virtual time

	// These fields describe the connection's credentials, which may cease to be accepted; see
	// Transport.CloseOutdated.
	plain    bool        // the connection has no TLS; guarded by t.mu
	issuer   string      // the ID of the token or authority in use, or ""; guarded by t.mu
	watched  bool        // CloseOutdated checks the connection; guarded by t.mu
	outdated atomic.Bool // the connection is about to be closed
}

// traffic counts the bytes exchanged with a peer on all connections, excluding handshakes and TLS overhead.
type traffic struct{ sent, received atomic.Uint64 }

// Read implements [net.Conn].
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.stream.Read(b)
	if m := c.traffic.Load(); m != nil {
		m.received.Add(uint64(n))
	}
	return n, err
}

// Write implements [net.Conn].
func (c *conn) Write(b []byte) (int, error) {
	n, err := c.stream.Write(b)
	if m := c.traffic.Load(); m != nil {
		m.sent.Add(uint64(n))
	}
	return n, err
}

// writeFrame writes a frame within writeTimeout. It may be called concurrently.
func (c *conn) writeFrame(frame []byte) error {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	_, err := c.Write(frame)
	return err
}

// Close implements [net.Conn]. It may be called more than once.
func (c *conn) Close() error {
	c.untrack()
	return c.Conn.Close()
}

// untrack undoes [Transport.track].
func (c *conn) untrack() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if _, open := c.t.conns[c]; open && c.nth > 0 {
		c.t.inbound--
	}
	delete(c.t.conns, c)
}

// track registers a connection, so that Close of the transport closes it. If the
// transport is closed already, it closes the connection and returns [ErrClosed].
func (t *Transport) track(raw net.Conn, inbound bool) (*conn, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		raw.Close()
		return nil, ErrClosed
	}
	c := &conn{Conn: raw, stream: raw, t: t, writing: make(chan struct{}, 1)}
	t.conns[c] = struct{}{}
	if inbound {
		t.inbound++
		c.nth = t.inbound
	}
	return c, nil
}
