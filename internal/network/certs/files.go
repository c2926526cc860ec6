package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/textfile"
)

// maxFile is the size limit for files of certificates and keys, in bytes. Lists
// of revoked certificates are the largest.
const maxFile = 64 << 20

// ReadFile reads a file of certificates or keys. If the file has PEM blocks, it may
// use any line endings, any indentation, and any text encoding that package textfile
// supports.
func ReadFile(path string) ([]byte, error) {
	b, err := textfile.ReadLimited(path, maxFile)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Unmark(b)
	if err != nil || !bytes.Contains(text, []byte("-----BEGIN ")) {
		return b, nil //nolint:nilerr // the file is not text
	}
	lines := strings.Split(textfile.UnixLines(string(text)), "\n")
	for i, l := range lines {
		lines[i] = strings.TrimSpace(l)
	}
	return []byte(strings.Join(lines, "\n")), nil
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
