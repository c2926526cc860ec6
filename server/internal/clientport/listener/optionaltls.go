package listener

import (
	"crypto/tls"
	"io"
	"net"
	"time"
)

// WithOptionalTLS is like [WithTLS], but also accepts clients that speak plain text. The
// result must be passed to [Split].
func WithOptionalTLS(l net.Listener, config func(*tls.ClientHelloInfo) (*tls.Config, error)) net.Listener {
	return tlsListener{Listener: l, cfg: serverConfig(config), optional: true}
}

// optionalConn is a connection that may speak TLS or plain text.
type optionalConn struct {
	net.Conn
	cfg   *tls.Config
	first []byte // the byte that decide has read, until Read returns it
}

// decide reads the first byte to detect TLS, and returns a TLS or a plain connection accordingly.
func (c *optionalConn) decide() net.Conn {
	const handshakeRecord = 0x16
	first := make([]byte, 1)
	_ = c.SetReadDeadline(time.Now().Add(sniffTimeout))
	if _, err := io.ReadFull(c.Conn, first); err != nil {
		c.Close() // the next Read fails
		return c.Conn
	}
	if c.first = first; first[0] == handshakeRecord {
		return tls.Server(&offeringConn{Conn: c}, c.cfg)
	}
	return c
}

// Read implements net.Conn.
func (c *optionalConn) Read(b []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.first)
	c.first = c.first[n:]
	return n, nil
}
