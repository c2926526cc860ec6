package testcert

import (
	"crypto/tls"
	"crypto/x509"
	"sync"

	"github.com/musterhq/muster/pki"
)

// Credentials returns TLS credentials that present p's certificate, trust only this authority, and have the revoked
// certificates on their revocation list.
func (a *Authority) Credentials(p Pair, revoked ...Pair) pki.Credentials {
	a.t.Helper()
	load := func(p Pair) tls.Certificate {
		cert, err := tls.LoadX509KeyPair(p.Cert, p.Key)
		if err != nil {
			a.t.Fatal(err)
		}
		return cert
	}
	c := pki.Credentials{Certificate: load(p), Roots: x509.NewCertPool()}
	c.Roots.AddCert(a.cert)
	for _, r := range revoked {
		c.Revoked = append(c.Revoked, x509.RevocationListEntry{SerialNumber: load(r).Leaf.SerialNumber})
	}
	return c
}

// Source is a source of credentials that a test changes.
type Source struct {
	mu      sync.Mutex
	current pki.Credentials
	err     error
}

// Set sets the results of Load.
func (s *Source) Set(c pki.Credentials, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current, s.err = c, err
}

// Load is a [pki.Source].
func (s *Source) Load(x509.ExtKeyUsage) (pki.Credentials, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current, s.err
}
