package startup

import (
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
)

// openPorts returns the addresses outside loopback at which the node accepts callers without credentials. nc must have
// its listeners, and its settings for TLS.
func (s *starting) openPorts(nc *node.Config) member.OpenPorts {
	open, peerWanted := member.OpenPorts{Client: s.OpenClientAddrs, SharedAuthority: s.SharedAuthority}, false
	// A member that is moving to a token or to TLS still accepts plain text.
	authenticated := len(nc.Tokens) > 0 || s.Token != "" && s.state.TokenOnly() ||
		s.PeerTLS.mutual() && !s.SharedAuthority && !nc.MovesToTLS
	for i, l := range nc.Listeners {
		switch {
		case authenticated:
		case !address.IsTCP(nc.Network):
			peerWanted = true
		case address.IsLocal(l.Addr()):
		case s.Listen[i].HTTP:
			peerWanted = true
		default:
			open.Peer = append(open.Peer, withPortOf(s.Listen[i].Addr, l))
		}
	}
	open.Wanted = peerWanted || s.OpenClientsWanted
	open.Closed = member.ClosedPorts{Peer: !peerWanted && len(open.Peer) == 0, Client: !s.OpenClientsWanted && len(open.Client) == 0}
	if s.AllowUnauthenticated {
		return member.OpenPorts{Wanted: !open.Closed.Peer || !open.Closed.Client, Closed: open.Closed}
	}
	return open
}
