package transport

import (
	"context"
	"net"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/socket"
)

// Network opens listeners and connections.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCP is the network of the operating system.
type TCP struct{ socket.TCP }

// Dial implements [Network].
func (n TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.TCP.Dial(ctx, addr)
	descriptors.Process.Relieve(err) // the caller dials again
	return c, err
}
