package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/pki"
)

// Files holds the paths of the TLS files for a peer or client port. Only Cert and Key are required.
type Files struct {
	Cert, Key             string // in PEM
	ClientCert, ClientKey string // replace Cert and Key on connections that the member dials
	CA                    string // the authorities, in PEM
	Revoked               string // a certificate revocation list, in PEM or DER
}

// LoadWith reads the files, and uses readPair for the member's own certificate and key. usage is as in [pki.Source].
func (f Files) LoadWith(
	readPair func(cert, key string) (tls.Certificate, error), usage x509.ExtKeyUsage,
) (c pki.Credentials, err error) {
	cert, key := f.pair(usage)
	if c.Certificate, err = readPair(cert, key); err != nil {
		return c, fmt.Errorf("certificate %s with key %s: %w", cert, key, err)
	}
	if f.CA != "" {
		if c.Roots, err = ReadPool(f.CA); err != nil {
			return c, fmt.Errorf("authority: %w", err)
		}
	}
	if f.Revoked != "" {
		// An unreadable list is an error. Treating it as empty would admit every revoked certificate.
		if c.Revoked, err = readRevoked(f.Revoked); err != nil {
			return c, fmt.Errorf("revoked certificates: %w", err)
		}
	}
	return c, nil
}

// pair returns the paths of the certificate and key that this member presents as a client or as a server.
func (f Files) pair(usage x509.ExtKeyUsage) (cert, key string) {
	if usage == x509.ExtKeyUsageClientAuth && f.ClientCert != "" {
		return f.ClientCert, f.ClientKey
	}
	return f.Cert, f.Key
}

// maxFile is the size limit for files of certificates and keys, in bytes. Lists
// of revoked certificates are the largest.
const maxFile = 64 << 20

// ReadFile reads a file of certificates or keys. It removes the indentation of PEM blocks, because package pem would
// silently skip an indented block.
func ReadFile(path string) ([]byte, error) {
	b, err := textfile.Read(path, maxFile)
	if err != nil || !bytes.Contains(b, []byte("-----BEGIN ")) {
		return b, err
	}
	lines := textfile.Lines(b)
	for i, l := range lines {
		lines[i] = strings.TrimSpace(l)
	}
	return []byte(strings.Join(lines, "\n")), nil
}

// Parse returns the certificates in a PEM text. It skips other blocks.
func Parse(text []byte) (certs []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}

// ReadKeyPair reads a certificate and its private key, both in PEM.
func ReadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// LastPairs keeps a port working while its certificate and key are replaced one after the other.
type LastPairs struct{ byPaths sync.Map }

type lastPair struct {
	pair         tls.Certificate
	firstFailure func() time.Time // returns the time of its first call
}

// read is like [ReadKeyPair], but returns the last good pair for a minute after the files first fail to load. Without
// that limit, broken files would go unnoticed until a restart.
func (l *LastPairs) read(certFile, keyFile string) (tls.Certificate, error) {
	pair, err := ReadKeyPair(certFile, keyFile)
	paths := [2]string{certFile, keyFile}
	stored, _ := l.byPaths.Load(paths)
	if err == nil {
		l.byPaths.Store(paths, lastPair{pair, sync.OnceValue(time.Now)})
	} else if last, ok := stored.(lastPair); ok && time.Since(last.firstFailure()) < time.Minute {
		return last.pair, nil
	}
	return pair, err
}

// ReadPool reads a file with one or more certificates in PEM.
func ReadPool(path string) (*x509.CertPool, error) {
	b, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(b) {
		return nil, fmt.Errorf("%s holds no certificate in PEM", path)
	}
	return pool, nil
}

// readRevoked reads a certificate revocation list. Like etcd, it checks neither the
// signature nor the age of the list.
func readRevoked(path string) ([]x509.RevocationListEntry, error) {
	b, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(b); block != nil {
		b = block.Bytes
	}
	crl, err := x509.ParseRevocationList(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return crl.RevokedCertificateEntries, nil
}
