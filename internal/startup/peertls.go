package startup

import (
	"crypto/x509"
	"fmt"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/pki"
)

// PeerTLS configures TLS between members; see muster.PeerTLS.
type PeerTLS struct {
	Port                      *certs.Port // nil without TLS
	Auto, Rolling, PlainPeers bool
}

// mutual reports whether only nodes with a certificate of the cluster's authority can connect.
func (p PeerTLS) mutual() bool { return p.Port != nil && p.Port.Mutual }

// load returns the credentials that p configures, or nil without TLS.
func (p PeerTLS) load(wall clock.Clock) (*certs.Port, error) {
	if p.Port == nil {
		return nil, nil
	}
	port := *p.Port
	port.Clock, port.Last = wall, new(certs.LastPairs)
	if p.Auto {
		cert, err := certs.SelfSigned(nil, wall.Now(), wall.Now().AddDate(10, 0, 0))
		if err != nil {
			return nil, fmt.Errorf("make a certificate for peers: %w", err)
		}
		port.Source = func(x509.ExtKeyUsage) (pki.Credentials, error) { return pki.Credentials{Certificate: cert}, nil }
		port.Name = "which is self-signed"
	}
	if err := port.Check(); err != nil {
		return nil, configError(fmt.Errorf("TLS between members: %w", err))
	}
	return &port, nil
}

// secure decides whether a node with TLS still allows plain text. It warns if a cluster token is about to replace the
// TLS settings.
func (s *starting) secure(nc *node.Config) {
	s.warnOfMoveToToken()
	p, mode := s.PeerTLS, s.state.PeerMode
	nc.RecordsPeerMode = p.Rolling || mode != ""
	// The TLS mode stored in the data directory overrides the configuration. Otherwise a setting left over from the
	// move to TLS would allow plain text again.
	if nc.TLS != nil && p.Rolling && (mode == member.PlainPeers || mode == "" && p.PlainPeers) {
		nc.Move, nc.MovesToTLS = new(transport.Move), true
	}
}
