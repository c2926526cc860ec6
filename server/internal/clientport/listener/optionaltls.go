package listener

import (
	"bufio"
	"crypto/tls"
	"net"
	"time"
)

// optionalConn is a connection that may speak TLS or plain text.
type optionalConn struct {
	net.Conn
	cfg *tls.Config
	in  *bufio.Reader // reads Conn; set by decide
}

// decide peeks at the first byte to detect TLS, and returns a TLS or a plain connection accordingly.
func (c *optionalConn) decide() net.Conn {
	const handshakeRecord = 0x16
	c.in = bufio.NewReaderSize(c.Conn, 16) // larger reads bypass the buffer
	_ = c.SetReadDeadline(time.Now().Add(sniffTimeout))
	first, err := c.in.Peek(1)
	if err != nil {
		c.Close() // the next Read fails
		return c.Conn
	}
	if first[0] == handshakeRecord {
		return tls.Server(&offeringConn{Conn: c}, c.cfg)
	}
	return c
}

// Read implements net.Conn.
func (c *optionalConn) Read(b []byte) (int, error) { return c.in.Read(b) }
