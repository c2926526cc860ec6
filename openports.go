package muster

import (
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
)

// openPorts returns the addresses outside loopback at which the node accepts callers without credentials. nc must have
// its listeners, and its settings for TLS.
func (s *starting) openPorts(nc *node.Config) member.OpenPorts {
	cfg := s.cfg
	open := member.OpenPorts{Client: s.OpenClientAddrs, Wanted: s.OpenClientsWanted}
	// A member that is moving to a token or to TLS still accepts plain text.
	authenticated := cfg.JoinToken != "" || cfg.Token != "" && s.state.TokenOnly() || cfg.PeerTLS.mutual() && !nc.MovesToTLS
	written := address.List(s.written.PeerListen) // with their schemes; empty for the default
	for i, l := range nc.Listeners {
		switch {
		case authenticated:
		case !address.IsTCP(s.written.Network):
			open.Wanted = true
		case address.IsLocal(l.Addr()):
		case address.IsHTTP(written[i]):
			open.Wanted = true
		default:
			open.Peer = append(open.Peer, withPortOf(cfg.plain(written[i]), l))
		}
	}
	if cfg.AllowUnauthenticated {
		return member.OpenPorts{Wanted: open.Wanted || len(open.Peer)+len(open.Client) > 0}
	}
	return open
}
