package address

import (
	"context"
	"errors"
	"net"
	"os"
)

// Host is the network of one machine, with the methods of muster.Network. Tests use it to run servers and commands
// in memory. A nil Host stands for the operating system's network.
type Host interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// IsTCP reports whether h uses the operating system's network. It returns false for a program's own network, whose
// addresses say nothing about who can reach them.
func IsTCP(h Host) bool {
	n, ok := h.(interface{ IsTCP() bool })
	return h == nil || ok && n.IsTCP()
}

// Dialer returns the function for http.Transport.DialContext that connects from h. It returns nil if h is nil.
func Dialer(h Host) func(ctx context.Context, network, addr string) (net.Conn, error) {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return h.Dial(ctx, addr) }
}

// Dial is like [net.Dialer.DialContext], but connects from h.
func Dial(ctx context.Context, h Host, network, addr string) (net.Conn, error) {
	if h != nil {
		return h.Dial(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// ErrNoSocket is returned by [ListenUnix] if the path names a file that is not a socket.
var ErrNoSocket = errors.New("there is a file of that name, which is not a socket")

// ListenUnix listens on a Unix socket. It replaces the socket's file if nobody listens on
// it: a process that was killed leaves the file behind.
func ListenUnix(file string) (net.Listener, error) {
	l, err := net.Listen("unix", file)
	if !errors.Is(err, ErrInUse) {
		return l, err
	}
	if c, err := net.Dial("unix", file); err == nil {
		return nil, errors.Join(errors.New("another process listens there"), c.Close())
	}
	if fi, err := os.Lstat(file); err != nil || fi.Mode()&os.ModeSocket == 0 {
		return nil, ErrNoSocket
	}
	if err := os.Remove(file); err != nil {
		return nil, err
	}
	return net.Listen("unix", file)
}
