// Package socket opens TCP connections between members. It also provides [Yield], with which a long computation lets
// other goroutines handle network traffic.
package socket

import (
	"context"
	"net"
	"time"
)

// TCP connects members over the operating system's network.
type TCP struct{}

// keepAlive holds the TCP keep-alive settings. They detect a vanished peer on
// connections that carry no keep-alive frames of their own.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 3}

// IsTCP returns true; see address.IsTCP.
func (TCP) IsTCP() bool { return true }

// Listen listens at addr.
func (TCP) Listen(addr string) (net.Listener, error) {
	lc := net.ListenConfig{KeepAliveConfig: keepAlive}
	return lc.Listen(context.Background(), "tcp", addr)
}

// Dial connects to addr.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{KeepAliveConfig: keepAlive}
	return d.DialContext(ctx, "tcp", addr)
}
