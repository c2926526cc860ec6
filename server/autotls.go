package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
)

// A self-signed certificate is valid for one year, as in etcd. At startup, the server replaces a certificate that
// expires within minAutoTLSLife.
const (
	autoTLSLife    = 365 * 24 * time.Hour
	minAutoTLSLife = 30 * 24 * time.Hour
)

// useAutoTLS makes f use a self-signed certificate in the data directory.
func (f *TLS) useAutoTLS(disk fsys.FS, dataDir string, hosts []string, now time.Time) (err error) {
	f.CertFile, f.KeyFile, err = autoTLS(disk, dataDir, hosts, now)
	if disk != fsys.OS { // package certs reads only the files of the operating system
		files := f.port().Files
		read := func(cert, key string) (tls.Certificate, error) { return readKeyPair(disk, cert, key) }
		f.Source = func(usage x509.ExtKeyUsage) (pki.Credentials, error) { return files.LoadWith(read, usage) }
	}
	return err
}

// autoTLS returns the files of the self-signed certificate in the data directory. It
// creates a new certificate unless the existing one is valid for long enough and for
// all hosts.
func autoTLS(disk fsys.FS, dataDir string, hosts []string, now time.Time) (cert, key string, err error) {
	dir := filepath.Join(dataDir, "client-tls")
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if usable(disk, cert, key, hosts, now) {
		return cert, key, nil
	}
	pair, err := certs.SelfSigned(hosts, now, now.Add(autoTLSLife))
	if err != nil {
		return "", "", wording.Errorf("make a certificate ({--auto-tls}): %w", err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	err = cmp.Or(err, disk.MkdirAll(dir, 0o700))
	// A crash between these two writes leaves a mismatched key and certificate, which the next start replaces.
	if err == nil {
		err = writePEM(disk, key, &pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}, 0o600)
	}
	if err == nil {
		err = writePEM(disk, cert, &pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}, 0o644)
	}
	if err != nil {
		return "", "", wording.Errorf("save the certificate ({--auto-tls}): %w", err)
	}
	return cert, key, nil
}

func usable(disk fsys.FS, cert, key string, hosts []string, now time.Time) bool {
	pair, err := readKeyPair(disk, cert, key)
	if err != nil || now.Add(minAutoTLSLife).After(pair.Leaf.NotAfter) {
		return false
	}
	return !slices.ContainsFunc(hosts, func(h string) bool { return pair.Leaf.VerifyHostname(h) != nil })
}

func writePEM(disk fsys.FS, path string, block *pem.Block, perm fs.FileMode) error {
	f, err := fsys.CreateWithMode(disk, path, perm)
	if err != nil {
		return err
	}
	return cmp.Or(pem.Encode(f, block), f.Close())
}

func readKeyPair(disk fsys.FS, certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := fsys.ReadFile(disk, certFile)
	key, keyErr := fsys.ReadFile(disk, keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
