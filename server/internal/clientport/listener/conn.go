package listener

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/musterhq/muster/internal/descriptors"
)

// conn is a connection whose first bytes have been read to detect the protocol. Read
// returns them again. Only one goroutine at a time may read.
type conn struct {
	net.Conn
	addr, host string            // of the client
	slot       *descriptors.Slot // nil if the connection uses no file descriptor
	opened     time.Time
	head       []byte // read already, and to be returned next
	bytes      *ByteCounts
	received   atomic.Int64 // bytes
	maxWrite   int          // bytes written at a time; 0: any number
	observer   atomic.Pointer[func(n int)]
	outgoing   atomic.Pointer[outgoing] // nil unless the client speaks only HTTP/2

	// [RefusedStream] uses these fields to decide whether to close the connection.
	callsBegun, callsEnded atomic.Int64            // gRPC calls, except watches and other long-lived streams
	firstRefusal           atomic.Pointer[refusal] // since the last of these calls
	bypass                 *atomic.Pointer[bypass] // of the [Splitter]; nil if the connection is not only for gRPC

	// dropAck makes Read drop the client's first HTTP/2 SETTINGS acknowledgement, which
	// answers the SETTINGS frame of needsOnlyGRPC. Package http did not send that frame, and
	// would close the connection on an unexpected acknowledgement.
	dropAck   bool
	frameLeft int // bytes until the next frame begins

	closed    context.Context //nolint:containedctx // ends with the connection
	setClosed context.CancelFunc
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.setClosed()
	return c.Conn.Close()
}

// LocalAddr implements net.Conn. The result also implements budget.Conn.
func (c *conn) LocalAddr() net.Addr { return localAddr{c} }

// localAddr is a net.Addr that also gives handlers access to their connection, which gRPC and package http don't.
type localAddr struct{ conn *conn }

// Network implements net.Addr.
func (a localAddr) Network() string { return a.conn.Conn.LocalAddr().Network() }

// String implements net.Addr.
func (a localAddr) String() string { return a.conn.Conn.LocalAddr().String() }

// Remote returns the client's address.
func (a localAddr) Remote() string { return a.conn.addr }

// RemoteHost returns the client's address without the port.
func (a localAddr) RemoteHost() string { return a.conn.host }

// Received returns the number of bytes that were read from the connection.
func (a localAddr) Received() int64 { return a.conn.received.Load() }

// Age returns how long the connection with the given local address has been open, or 0 if it is not from a [Splitter].
func Age(local net.Addr) time.Duration {
	if a, ok := local.(localAddr); ok {
		return time.Since(a.conn.opened)
	}
	return 0
}

func hostOf(addr net.Addr) string {
	if _, ok := addr.(*net.UnixAddr); ok {
		return "unix socket"
	}
	if host, _, err := net.SplitHostPort(addr.String()); err == nil {
		return host
	}
	return addr.String()
}

// Abort closes the connection. It sends no TLS close_notify, which could block.
func (a localAddr) Abort() {
	c := a.conn.Conn
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	_ = c.Close() // it fails if the connection is closed already
	a.conn.setClosed()
}

// AfterClose calls f in its own goroutine when the connection is closed, unless stop is
// called first.
func (a localAddr) AfterClose(f func()) (stop func() bool) {
	return context.AfterFunc(a.conn.closed, f)
}

// ObserveWrites registers f to receive the size of each chunk written to the connection, until stop is called. A
// connection has one observer at a time.
func (a localAddr) ObserveWrites(f func(n int)) (stop func()) {
	a.conn.observer.Store(&f)
	return func() { a.conn.observer.Store(nil) }
}

// httpWrite is the maximum size in bytes of one write to an HTTP connection. Sent bytes are counted only when a write
// returns. If a large response were one write, a slow client would seem to make no progress until the end.
const httpWrite = 16 << 10

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if c.dropAck && c.frameLeft == 0 {
		if err := c.nextFrame(); err != nil {
			return 0, err
		}
	}
	if !c.dropAck {
		return c.read(b)
	}
	n, err := c.read(b[:min(len(b), c.frameLeft)])
	c.frameLeft -= n
	return n, err
}

// nextFrame reads the header of a frame (RFC 9113, section 4.1). It drops the frame if
// the frame acknowledges settings.
func (c *conn) nextFrame() error {
	header := make([]byte, frameHeaderBytes)
	if _, err := io.ReadFull(readerFunc(c.read), header); err != nil {
		return err
	}
	if http2.FrameType(header[3]) == http2.FrameSettings && http2.Flags(header[4]).Has(http2.FlagSettingsAck) {
		c.dropAck = false
		return nil
	}
	c.head = append(header, c.head...)
	c.frameLeft = len(header) + int(header[0])<<16 + int(header[1])<<8 + int(header[2])
	return nil
}

type readerFunc func(b []byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

func (c *conn) read(b []byte) (int, error) {
	if len(c.head) > 0 {
		n := copy(b, c.head)
		c.head = c.head[n:]
		return n, nil
	}
	n, err := c.Conn.Read(b)
	c.bytes.Received.Add(uint64(n))
	c.received.Add(int64(n))
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (n int, err error) {
	if o := c.outgoing.Load(); o != nil {
		return c.writeFrames(o, b)
	}
	return c.write(b)
}

func (c *conn) write(b []byte) (n int, err error) {
	for {
		part := b[n:]
		if c.maxWrite > 0 {
			part = part[:min(len(part), c.maxWrite)]
		}
		k, err := c.Conn.Write(part)
		n += k
		c.bytes.Sent.Add(uint64(k))
		if observe := c.observer.Load(); observe != nil {
			(*observe)(k)
		}
		if err != nil || n == len(b) {
			return n, err
		}
	}
}
