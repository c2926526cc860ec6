//go:build !linux

package loopback

import (
	"io"
	"net"
	"net/netip"
)

// hold only checks that no server listens on addr. On this platform it can't reserve the port, because a bound socket
// would keep the server from binding it.
func hold(addr netip.AddrPort) (io.Closer, error) {
	l, err := net.Listen("tcp4", addr.String())
	if err != nil {
		return nil, err
	}
	return io.NopCloser(nil), l.Close()
}
