package descriptors

import (
	"context"
	"errors"
	"net"
)

// Listen returns a listener like l, whose connections are of type *[Conn] and have a file descriptor slot of the given
// kind. It returns l itself if [Pool.For] returns nil.
func (p *Pool) Listen(l net.Listener, kind Kind) net.Listener {
	if p = p.For(l); p == nil {
		return l
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &listener{Listener: l, pool: p, kind: kind, open: ctx, cancel: cancel}
}

type listener struct {
	net.Listener
	pool   *Pool
	kind   Kind
	open   context.Context // ends with Close
	cancel context.CancelFunc
}

// Accept implements [net.Listener].
func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		l.pool.Relieve(err)
		return nil, err
	}
	slot, err := l.pool.Admit(l.open, l.kind, c)
	if err != nil {
		return nil, net.ErrClosed
	}
	return &Conn{c, slot}, nil
}

// Close implements [net.Listener].
func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// Conn is an accepted connection with its slot in the pool of file descriptors.
type Conn struct {
	net.Conn
	Slot *Slot
}

// Close closes the connection, and releases its slot.
func (c *Conn) Close() error {
	defer c.Slot.Release()
	return c.Conn.Close()
}

// CloseWrite closes the writing side of the connection.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
