package server

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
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
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", "", fmt.Errorf("make a certificate (--auto-tls): %w", err)
	}
	certPEM, keyPEM, err := certs.SelfSigned(hosts, now.Add(-time.Hour), now.Add(autoTLSLife))
	if err != nil {
		return "", "", fmt.Errorf("make a certificate (--auto-tls): %w", err)
	}
	// If the process ends between these two writes, the pair doesn't match and is
	// replaced at the next start.
	if err := os.WriteFile(key, keyPEM, 0o600); err != nil {
		return "", "", fmt.Errorf("save the certificate's key (--auto-tls): %w", err)
	}
	if err := os.WriteFile(cert, certPEM, 0o644); err != nil { //nolint:gosec // a certificate is public
		return "", "", fmt.Errorf("save the certificate (--auto-tls): %w", err)
	}
	return cert, key, nil
}

func usable(cert, key string, hosts []string, now time.Time) bool {
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil || now.Add(minAutoTLSLife).After(pair.Leaf.NotAfter) {
		return false
	}
	for _, h := range hosts {
		if pair.Leaf.VerifyHostname(h) != nil {
			return false
		}
	}
	return true
}
