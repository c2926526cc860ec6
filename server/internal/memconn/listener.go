// Package memconn provides buffered in-memory connections for clients in the server's own process.
//
// It replaces gRPC's bufconn, where a cleared deadline can still fire and make all later reads fail. That would break
// net/http's Hijack, which always sets and then clears a deadline.
package memconn

import (
	"context"
	"net"
	"sync"
)

// Address is the address of every listener, and of both ends of every connection.
const Address = "in-process"

type addr struct{}

// Network implements net.Addr.
func (addr) Network() string { return "in-process" }

// String implements net.Addr.
func (addr) String() string { return Address }

// Listener is a [net.Listener] for the connections that its method Dial opens.
type Listener struct {
	bufferBytes int
	conns       chan net.Conn
	closed      chan struct{}
	once        sync.Once
}

// Listen returns a listener whose connections buffer up to bufferBytes in each direction.
func Listen(bufferBytes int) *Listener {
	return &Listener{bufferBytes: bufferBytes, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Dial returns a new connection once the listener has accepted it. If the listener is closed, Dial
// returns [net.ErrClosed].
func (l *Listener) Dial(ctx context.Context) (net.Conn, error) {
	up, down := newPipe(l.bufferBytes), newPipe(l.bufferBytes)
	select {
	case l.conns <- &conn{in: up, out: down}:
		return &conn{in: down, out: up}, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Connections that were accepted stay open.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (*Listener) Addr() net.Addr { return addr{} }
