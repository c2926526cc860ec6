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

// Host is the network of one machine, with the methods of muster.Network.
type Host interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// WithHost returns a context that carries the network of h. It returns ctx if h is nil.
func WithHost(ctx context.Context, h Host) context.Context {
	if h == nil {
		return ctx
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return h.Dial(ctx, addr) }
	return WithNetwork(ctx, Network{Listen: h.Listen, Dial: dial})
}

// Dial is like [net.Dialer.DialContext], on the Network that ctx carries.
func Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if dial := NetworkOf(ctx).Dial; dial != nil {
		return dial(ctx, network, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Dialer returns the function for http.Transport.DialContext that connects from h. It returns nil if h is nil.
func Dialer(h Host) func(ctx context.Context, network, addr string) (net.Conn, error) {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return h.Dial(ctx, addr) }
}
