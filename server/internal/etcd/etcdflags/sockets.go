package etcdflags

import (
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"net/url"

	"github.com/musterhq/muster/internal/address"
)

// peerNetwork is a [muster.Network] for peer URLs of which some are Unix sockets.
type peerNetwork struct {
	files map[string]string // the path of the socket for each peer address in the flags; "" for TCP
	// hasSocket is set if any peer URL in the flags is a Unix socket.
	hasSocket bool
	// ownIsSocket is set if this member advertises a Unix socket. Addresses that are not in files are then treated as
	// socket paths too, as in etcd's unix://localhost:2380.
	ownIsSocket bool
}

// add registers a peer URL. Peer addresses must have the form host:port. If u is a socket whose path has another form,
// add replaces u.Host with an alias.
func (n *peerNetwork) add(u *url.URL) {
	file := ""
	if isSocket(u) {
		file, n.hasSocket = u.Host, true
		if a, err := address.Parse(file); err != nil || a.Host == "" || a.Port == "0" || a.Lower().String() != file {
			u.Host = fmt.Sprintf("socket-%08x:1", crc32.ChecksumIEEE([]byte(file)))
		}
	}
	if n.files == nil {
		n.files = map[string]string{}
	}
	n.files[u.Host] = file
}

// resolve returns the arguments of [net.Dial] for a peer address.
func (n *peerNetwork) resolve(addr string) (network, target string) {
	switch file, known := n.files[addr]; {
	case file != "":
		return "unix", file
	case !known && n.ownIsSocket:
		return "unix", addr
	}
	return "tcp", addr
}

// Listen implements [muster.Network].
func (n *peerNetwork) Listen(addr string) (net.Listener, error) {
	if network, file := n.resolve(addr); network == "unix" {
		return address.ListenUnix(file)
	}
	return net.Listen("tcp", addr)
}

// Dial implements [muster.Network].
func (n *peerNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	network, target := n.resolve(addr)
	return new(net.Dialer).DialContext(ctx, network, target)
}
