package budget

import (
	"net"
	"net/http"

	"github.com/musterhq/muster/internal/fair"
)

// Client is the sender of a request.
type Client struct {
	Addr string
	Conn Conn // nil for a client inside this process
}

// Host returns the client's address without the port.
func (c Client) Host() string {
	if host, _, err := net.SplitHostPort(c.Addr); err == nil {
		return host
	}
	return c.Addr
}

// Flow returns the fair-queuing key for this client, user and key prefix.
func (c Client) Flow(user string, key []byte) fair.Flow {
	return fair.Flow{User: user, Host: c.Host(), Prefix: string(fair.Prefix(key)), Conn: c.Conn}
}

// Conn is the connection of a client. Values must be comparable.
type Conn interface {
	// Abort closes the connection without blocking.
	Abort()
	// AfterClose calls f in its own goroutine when the connection is closed, unless stop is
	// called first.
	AfterClose(f func()) (stop func() bool)
}

// NewClient returns the Client for a connection with the given addresses. gRPC and net/http give handlers only a
// connection's addresses, so the local address may carry the connection itself by implementing [Conn].
func NewClient(local net.Addr, remote string) Client {
	conn, _ := local.(Conn)
	return Client{Addr: remote, Conn: conn}
}

// HTTPClient returns the client that has sent r.
func HTTPClient(r *http.Request) Client {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return NewClient(local, r.RemoteAddr)
}
