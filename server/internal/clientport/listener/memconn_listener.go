package listener

import (
	"context"
	"net"
)

// This file and the other memconn*.go files provide buffered in-memory connections for clients in the server's own
// process.
//
// They replace gRPC's bufconn, where a cleared deadline can still fire and make all later reads fail. That would break
// net/http's Hijack, which always sets and then clears a deadline.

// MemoryAddress is the address of every listener, and of both ends of every connection.
const MemoryAddress = "in-process"

type addr struct{}

// Network implements net.Addr.
func (addr) Network() string { return "in-process" }

// String implements net.Addr.
func (addr) String() string { return MemoryAddress }

// Queue is a [net.Listener] for connections that were made elsewhere.
type Queue struct {
	addr  net.Addr
	conns chan net.Conn
	stop  <-chan struct{}
	close context.CancelFunc
}

// newQueue returns a queue that is closed when ctx ends.
func newQueue(ctx context.Context, addr net.Addr) *Queue {
	ctx, cancel := context.WithCancel(ctx)
	return &Queue{addr: addr, conns: make(chan net.Conn), stop: ctx.Done(), close: cancel}
}

// Add passes c to a caller of Accept, and blocks until there is one. If q is closed, Add returns [net.ErrClosed].
func (q *Queue) Add(ctx context.Context, c net.Conn) error {
	select {
	case q.conns <- c:
		return nil
	case <-q.stop:
		return net.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Accept implements net.Listener.
func (q *Queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.stop:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Connections that were accepted stay open.
func (q *Queue) Close() error {
	q.close()
	return nil
}

// Addr implements net.Listener.
func (q *Queue) Addr() net.Addr { return q.addr }

// MemoryListener is a [net.Listener] for the connections that its method Dial opens.
type MemoryListener struct {
	*Queue
	bufferBytes int
}

// ListenInMemory returns a listener whose connections buffer up to bufferBytes in each direction.
func ListenInMemory(bufferBytes int) *MemoryListener {
	return &MemoryListener{newQueue(context.Background(), addr{}), bufferBytes}
}

// Dial returns a new connection once the listener has accepted it. If the listener is closed, Dial
// returns [net.ErrClosed].
func (l *MemoryListener) Dial(ctx context.Context) (net.Conn, error) {
	up, down := newPipe(l.bufferBytes), newPipe(l.bufferBytes)
	if err := l.Add(ctx, &memoryConn{in: up, out: down}); err != nil {
		return nil, err
	}
	return &memoryConn{in: down, out: up}, nil
}
