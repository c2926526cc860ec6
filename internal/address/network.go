package address

import (
	"context"
	"net"
)

// Network replaces the system's network for client ports. Tests use it to run servers and
// commands in memory, in virtual time. Nil functions stand for the system's network.
type Network struct {
	Listen func(addr string) (net.Listener, error)
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
}

type networkKey struct{}

// WithNetwork returns a context that carries n.
func WithNetwork(ctx context.Context, n Network) context.Context {
	return context.WithValue(ctx, networkKey{}, n)
}

// NetworkOf returns the Network that ctx carries, or the zero Network.
func NetworkOf(ctx context.Context) Network {
	n, _ := ctx.Value(networkKey{}).(Network)
	return n
}
