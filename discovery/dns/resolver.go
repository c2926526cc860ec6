package dns

import (
	"context"
	"net"
)

// resolverUntil returns Go's own resolver, whose connections are closed when ctx ends. Without
// that, a lookup would wait for the answer of the server even after its context has ended.
func resolverUntil(ctx context.Context) *net.Resolver {
	var d net.Dialer
	return &net.Resolver{
		PreferGo: true,
		Dial: func(dialCtx context.Context, network, addr string) (net.Conn, error) {
			c, err := d.DialContext(dialCtx, network, addr)
			if err != nil {
				return nil, err
			}
			return closedBy(ctx, c), nil
		},
	}
}

// closedBy returns a connection like c that is closed when ctx ends.
func closedBy(ctx context.Context, c net.Conn) net.Conn {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	if pc, ok := c.(net.PacketConn); ok {
		// Keep implementing net.PacketConn, because the resolver recognises UDP by that interface.
		return &boundPacketConn{boundConn{c, stop}, pc}
	}
	return &boundConn{c, stop}
}

// boundConn is a connection that is closed when a context ends.
type boundConn struct {
	net.Conn
	stop func() bool
}

func (c *boundConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

type boundPacketConn struct {
	boundConn
	packet net.PacketConn
}

func (c *boundPacketConn) ReadFrom(b []byte) (int, net.Addr, error) { return c.packet.ReadFrom(b) }

func (c *boundPacketConn) WriteTo(b []byte, to net.Addr) (int, error) { return c.packet.WriteTo(b, to) }
