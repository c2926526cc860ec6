package trust

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/pki"
)

// This file has the certificates that nodes show to each other.

// Offer returns the IDs of the cluster tokens and certificate authorities with which the node can dial, in the order
// of preference. The node's own token is listed even if it is invalid, so that the other side can say why it refuses.
func (k *Keyring) Offer() (ids []string) {
	own := k.own.ID()
	for _, i := range k.current.Load().issuers {
		if i.id == own || k.Verdict(i.id) == Valid {
			ids = append(ids, i.id)
		}
	}
	return ids
}

// maxRevokedIDs limits the number of revoked cluster tokens that a TLS handshake lists.
const maxRevokedIDs = 16

// RevokedIDs returns the IDs of at most maxRevokedIDs revoked cluster tokens: the oldest one, which the founders are
// most likely to have, and the newest ones.
func (k *Keyring) RevokedIDs() (ids []string) {
	for _, t := range k.current.Load().record.Tokens {
		if t.Revoked {
			ids = append(ids, t.ID)
		}
	}
	if extra := len(ids) - maxRevokedIDs; extra > 0 {
		return slices.Delete(ids, 1, 1+extra)
	}
	return ids
}

// Choose picks the first valid ID from the cluster token and CA IDs that a dialling node offers. If none is valid, it
// returns the first known ID, with a verdict that says why it is invalid.
func (k *Keyring) Choose(offered []string) (id string, v Verdict) {
	v = Unknown
	for _, o := range offered {
		switch next := k.Verdict(o); {
		case next == Valid:
			return o, Valid
		case v == Unknown && next != Unknown:
			id, v = o, next
		}
	}
	return id, v
}

// NodeSource returns the source of TLS credentials for peer connections that use the cluster token or certificate
// authority with the given ID. The certificate's common name is self, the ID of this node's data directory.
func (k *Keyring) NodeSource(id string, self cluster.Incarnation) pki.Source {
	return func(x509.ExtKeyUsage) (pki.Credentials, error) {
		c := k.current.Load()
		i := c.issuer(id)
		if i == nil {
			return pki.Credentials{}, fmt.Errorf("the token or authority %s is no longer valid", id)
		}
		cert, err := k.certificate(c, id, "node "+self.String(), func(now time.Time) (tls.Certificate, error) {
			return i.nodes.issue(leafTemplate(self.String(), now.Add(-nodeBackdating), now.Add(k.ttl),
				x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth))
		})
		// Trust only the negotiated token or CA. Otherwise a peer could name a valid one but sign with an expired one.
		return pki.Credentials{Certificate: cert, Roots: i.nodes.pool()}, err
	}
}

// RefusalSource returns untrusted TLS credentials, which serve only to tell a peer why its connection is refused.
func (k *Keyring) RefusalSource() pki.Source {
	return func(x509.ExtKeyUsage) (pki.Credentials, error) {
		cert, err := k.unsigned(k.current.Load(), "this cluster requires a token")
		return pki.Credentials{Certificate: cert}, err
	}
}

// Names reports whether cert, a node's verified certificate, was issued for the given data directory ID.
func Names(cert *x509.Certificate, identity cluster.Incarnation) bool {
	return cert.Subject.CommonName == identity.String()
}

// IssuedAt returns when the certificate of a node was issued, by that node's clock.
func IssuedAt(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(nodeBackdating) }
