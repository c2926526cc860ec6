//go:build !linux

package loopback

import (
	"io"
	"net"
	"net/netip"
)

// hold returns an error if a server listens on addr. It can't keep a socket bound here, because that would
// keep the server from binding the port.
func hold(addr netip.AddrPort) (io.Closer, error) {
	l, err := net.Listen("tcp4", addr.String())
	if err != nil {
		return nil, err
	}
	return io.NopCloser(nil), l.Close()
}
