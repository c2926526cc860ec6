package etcdflags

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"net"

	"github.com/musterhq/muster/internal/address"
)

// sockets is a [muster.Network] of Unix sockets that maps peer addresses to socket paths. An unmapped address is itself
// used as the path, as in etcd's unix://localhost:2380.
type sockets map[string]string

// add registers a Unix socket path and returns a host:port alias for it, since peer addresses must have that form.
func (s sockets) add(file string) string {
	if a, err := address.Parse(file); err == nil && a.Host != "" && a.Port != "0" && a.Lower().String() == file {
		return file
	}
	addr := fmt.Sprintf("socket-%08x:1", crc32.ChecksumIEEE([]byte(file)))
	s[addr] = file
	return addr
}

// Listen implements [muster.Network].
func (s sockets) Listen(addr string) (net.Listener, error) {
	return address.ListenUnix(cmp.Or(s[addr], addr))
}

// Dial implements [muster.Network].
func (s sockets) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", cmp.Or(s[addr], addr))
}
