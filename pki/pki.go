// Package pki lets a program supply the certificates of a member from memory instead of
// files. A [Source] can be set for the peer port, in muster.PeerTLS, and for the client
// port, in server.TLS.
package pki

import (
	"crypto/tls"
	"crypto/x509"
)

// Source returns the current credentials of one port. It is called for each new
// connection, so a change of its result needs no restart. Open connections stay open.
//
// usage is [x509.ExtKeyUsageServerAuth] for a connection that the member accepts, and
// [x509.ExtKeyUsageClientAuth] for one that it dials. A source may ignore usage if its
// certificate is valid for both.
//
// A source is called concurrently and must not block. It must not modify anything that it
// has returned. An error fails that one connection, and is reported. A member calls its
// source with both usages when it starts, and doesn't start after an error.
type Source func(usage x509.ExtKeyUsage) (Credentials, error)

// Credentials holds the certificate that a member presents in a TLS handshake, and the authorities that it trusts.
type Credentials struct {
	// Certificate is the member's own certificate chain with its private key. It is required.
	Certificate tls.Certificate
	// Roots holds the CAs that verify the other side's certificates. It is required on a port that asks for
	// certificates, because such a port never falls back to the system roots.
	Roots *x509.CertPool
	// Revoked lists certificates that are refused, such as the RevokedCertificateEntries of
	// an [x509.RevocationList]. Only their serial numbers are compared.
	Revoked []x509.RevocationListEntry
}
