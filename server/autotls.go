package server

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
)

// A self-signed certificate is valid for one year, as in etcd. If less than
// minAutoTLSLife is left when the server starts, it creates a new one.
const (
	autoTLSLife    = 365 * 24 * time.Hour
	minAutoTLSLife = 30 * 24 * time.Hour
)

// autoTLS returns the files of the self-signed certificate in the data directory. It
// creates a new certificate unless the existing one is valid for long enough and for
// all hosts.
func autoTLS(dataDir string, hosts []string, now time.Time) (cert, key string, err error) {
	dir := filepath.Join(dataDir, "client-tls")
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if usable(cert, key, hosts, now) {
		return cert, key, nil
	}
	pair, err := certs.SelfSigned(hosts, now, now.Add(autoTLSLife))
	if err != nil {
		return "", "", fmt.Errorf("make a certificate (--auto-tls): %w", err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	err = cmp.Or(err, os.MkdirAll(dir, 0o700))
	// If the process ends between these two writes, the pair doesn't match and is
	// replaced at the next start.
	if err == nil {
		err = os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600)
	}
	if err == nil {
		err = os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}), 0o644)
	}
	if err != nil {
		return "", "", fmt.Errorf("save the certificate (--auto-tls): %w", err)
	}
	return cert, key, nil
}

func usable(cert, key string, hosts []string, now time.Time) bool {
	pair, err := certs.ReadKeyPair(cert, key)
	if err != nil || now.Add(minAutoTLSLife).After(pair.Leaf.NotAfter) {
		return false
	}
	return !slices.ContainsFunc(hosts, func(h string) bool { return pair.Leaf.VerifyHostname(h) != nil })
}
