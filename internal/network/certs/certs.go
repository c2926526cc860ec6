// Package certs provides TLS for the peer port and the client port: it loads credentials
// from files or from a [pki.Source], checks the certificates of the other side, and creates
// self-signed certificates.
package certs

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/pki"
)

// Port configures TLS for a peer or client port: the source of its credentials, and which certificates it accepts.
type Port struct {
	Source pki.Source // nil: Files is the source
	Files  Files
	Last   *LastPairs // nil: Files must always hold a matching certificate and key
	Name   string     // identifies the own certificate in messages; may be empty

	Clock clock.Clock // decides whether the certificate of the other side is valid

	// Mutual requires clients to present a certificate. The port's credentials must then include root CAs.
	Mutual bool
	// Public requires a server's certificate to be valid for the host that was dialled. If the port's credentials
	// include no root CAs, the operating system's are used.
	Public bool

	CommonNames []string // allowed common names; empty allows all
	Hostnames   []string // names or IP addresses, at least one of which must be in the certificate; empty allows all

	// Verify, if not nil, can reject an otherwise valid peer certificate by returning an error.
	Verify func(*x509.Certificate) error
}

// Handshake holds the credentials for one connection.
type Handshake struct {
	Port
	pki.Credentials
	revokedBy string // identifies the list of revoked certificates in messages
}

// Load returns the port's current TLS credentials, from its Source or its Files. usage is as in [pki.Source].
func (p Port) Load(usage x509.ExtKeyUsage) (h *Handshake, err error) {
	h = &Handshake{Port: p, revokedBy: "by the source"}
	h.Name = cmp.Or(p.Name, "from its source")
	if p.Source != nil {
		h.Credentials, err = p.Source(usage)
	} else {
		h.Name, _ = p.Files.pair(usage)
		h.revokedBy = p.Files.Revoked
		h.Credentials, err = p.Files.LoadWith(cmp.Or(p.Last, new(LastPairs)).read, usage)
	}
	if err != nil {
		return nil, err
	}
	return h, h.validate()
}

// Check returns an error unless the port's TLS credentials for accepting and for dialling can be loaded.
func (p Port) Check() error {
	_, err := p.Load(x509.ExtKeyUsageServerAuth)
	if err == nil {
		_, err = p.Load(x509.ExtKeyUsageClientAuth)
	}
	return err
}

// validate returns an error if the source has returned incomplete credentials. It sets
// the certificate's Leaf.
func (h *Handshake) validate() (err error) {
	own := &h.Certificate
	key, ok := own.PrivateKey.(crypto.Signer)
	switch {
	case len(own.Certificate) == 0 || !ok:
		return errors.New("the source returned no certificate with a private key")
	case h.Mutual && h.Roots == nil:
		// Without Roots, package tls would accept any certificate that one of the system's public CAs has signed.
		return errors.New("the source returned no Roots to verify the other side with")
	case slices.ContainsFunc(h.Revoked, func(r x509.RevocationListEntry) bool { return r.SerialNumber == nil }):
		return errors.New("the source returned a revoked certificate without a serial number")
	}
	if own.Leaf == nil {
		if own.Leaf, err = x509.ParseCertificate(own.Certificate[0]); err != nil {
			return fmt.Errorf("the source returned an invalid certificate: %w", err)
		}
	}
	if public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool }); ok && !public.Equal(own.Leaf.PublicKey) {
		return errors.New("the source returned a private key that doesn't match the certificate")
	}
	return nil
}

// ServerConfig returns the configuration for accepting the connection.
func (h *Handshake) ServerConfig(minVersion uint16) *tls.Config {
	// Disable session tickets, because a resumed session would not be checked against the current credentials.
	c := &tls.Config{MinVersion: minVersion, Certificates: []tls.Certificate{h.Certificate}, SessionTicketsDisabled: true}
	c.Time = h.Clock.Now
	if h.Mutual {
		c.ClientAuth, c.ClientCAs, c.VerifyConnection = tls.RequireAndVerifyClientCert, h.Roots, h.checkAllowed
	}
	return c
}

// ClientConfig returns the TLS configuration for dialling host. Unless Port.Public is set, the server's certificate
// need not name the host, because members change their addresses. If there are no root CAs either, the connection is
// encrypted but the server is not verified.
func (h *Handshake) ClientConfig(host string) *tls.Config {
	c := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: host,
		// Always send the client certificate. By default, package tls omits a certificate whose CA the server doesn't
		// list, and the server then can't explain why it refuses the connection.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &h.Certificate, nil },
		InsecureSkipVerify:   true, //nolint:gosec // verifyServer verifies the certificate
	}
	// InsecureSkipVerify disables every check, not only the host name check, so verify the certificate here.
	if h.Roots != nil || h.Public {
		c.VerifyConnection = func(s tls.ConnectionState) error { return h.verifyServer(s, host) }
	}
	return c
}

// verifyServer verifies the server's certificate. Package tls guarantees that the server has sent one.
func (h *Handshake) verifyServer(s tls.ConnectionState, host string) error {
	// KeyUsages is left empty, which means x509.ExtKeyUsageServerAuth.
	opt := x509.VerifyOptions{Roots: h.Roots, Intermediates: x509.NewCertPool(), CurrentTime: h.Clock.Now()}
	for _, cert := range s.PeerCertificates[1:] {
		opt.Intermediates.AddCert(cert)
	}
	if h.Public {
		opt.DNSName = host // a public authority signs for everybody, so only the name identifies a member
	}
	if _, err := s.PeerCertificates[0].Verify(opt); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
	}
	return h.checkAllowed(s)
}

// ForbiddenError is the error for a valid certificate that was revoked, has none of the
// allowed names, or was refused by Port.Verify. Its text names the certificate.
type ForbiddenError struct{ error }

func forbidden(format string, args ...any) error { return &ForbiddenError{fmt.Errorf(format, args...)} }

// checkAllowed returns a *[ForbiddenError] if the other side must be refused although its
// chain is valid. A revoked certificate anywhere in the chain is an error.
func (h *Handshake) checkAllowed(s tls.ConnectionState) error {
	for _, c := range s.PeerCertificates {
		if slices.ContainsFunc(h.Revoked, func(r x509.RevocationListEntry) bool {
			return r.SerialNumber.Cmp(c.SerialNumber) == 0
		}) {
			return forbidden("the certificate of %s, serial number %s, was revoked (%s)", c.Subject, c.SerialNumber, h.revokedBy)
		}
	}
	leaf := s.PeerCertificates[0]
	if len(h.CommonNames) > 0 && !slices.Contains(h.CommonNames, leaf.Subject.CommonName) {
		allowed := strings.Join(h.CommonNames, ", ")
		return forbidden("the common name of the certificate of %s is not allowed (allowed: %s)", leaf.Subject, allowed)
	}
	if len(h.Hostnames) > 0 && !slices.ContainsFunc(h.Hostnames, func(name string) bool { return leaf.VerifyHostname(name) == nil }) {
		return forbidden("the certificate of %s has none of the allowed names (%s)", leaf.Subject, strings.Join(h.Hostnames, ", "))
	}
	if h.Verify != nil {
		if err := h.Verify(leaf); err != nil {
			return forbidden("the certificate of %s is not allowed: %w", leaf.Subject, err)
		}
	}
	return nil
}

// SelfSigned returns a new self-signed certificate for servers and clients with the given
// host names and IP addresses. It becomes valid an hour before now, because clocks differ.
func SelfSigned(hosts []string, now, expires time.Time) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	tmpl := &x509.Certificate{ // package x509 draws the serial number
		Subject:   pkix.Name{Organization: []string{"muster"}},
		NotBefore: now.Add(-time.Hour), NotAfter: expires,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IsCA:        true, BasicConstraintsValid: true, // so that clients can use it as their certificate authority
	}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			tmpl.IPAddresses = append(tmpl.IPAddresses, ip)
		} else {
			tmpl.DNSNames = append(tmpl.DNSNames, h)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
