package trust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"fmt"
	"math/big"
	"time"
)

// secret is the random content of a cluster token or a certificate authority, from which its keys are derived.
type secret []byte

// derive returns a key for one purpose. Keys for different purposes are independent.
func (s secret) derive(purpose string) []byte {
	return must(hkdf.Key(sha256.New, s, nil, "muster 1 "+purpose, 32))
}

func (s secret) id() string { return hex.EncodeToString(s.derive("id")[:8]) }

// The purposes of the signing keys that are derived from a secret.
const (
	forNodes          = "nodes"
	forAdministrators = "administrators"
)

// signer derives from s the certificate authority for one purpose, such as signing the certificates of nodes. The
// result is the same on every node that has s.
func (s secret) signer(purpose string) signer {
	// Each purpose has its own key, so an administrator's certificate is never valid as a node's.
	key := ed25519.NewKeyFromSeed(s.derive(purpose))
	template := authorityTemplate(fmt.Sprintf("muster %s %s", purpose, s.id()))
	template.SerialNumber = big.NewInt(1)
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return signer{must(x509.ParseCertificate(der)), key}
}

// must returns v, and panics if err is not nil. It is for calls that fail only for invalid arguments.
func must[T any](v T, err error) T {
	if err != nil {
		panic("trust: " + err.Error())
	}
	return v
}

// The cluster's certificate authorities never expire; they stay valid until they are retired. Otherwise a cluster that
// was switched off for long, or whose clock was wrong when it was founded, would need manual repair.
var (
	startOfTime = time.Unix(0, 0).UTC()
	endOfTime   = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) // "no expiry" in RFC 5280, section 4.1.2.5
)

func authorityTemplate(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: startOfTime, NotAfter: endOfTime,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		IsCA:     true, BasicConstraintsValid: true,
	}
}

// signer is a certificate authority with its key.
type signer struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// pool returns a pool with the signer's certificate alone.
func (s signer) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(s.cert)
	return pool
}

// sign returns a certificate for key in DER. Package x509 draws the serial number if template has none.
func (s signer) sign(template *x509.Certificate, key crypto.PublicKey) ([]byte, error) {
	return x509.CreateCertificate(rand.Reader, template, s.cert, key, s.key)
}

// issue returns a certificate with a new key.
func (s signer) issue(template *x509.Certificate) (tls.Certificate, error) {
	key := newKey()
	der, err := s.sign(template, key.Public())
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// newKey returns a key on P-256, which browsers and all of etcd's clients support.
func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// Certificates are backdated to tolerate clock skew. For nodes, the margin covers a clock set to the wrong time zone.
const (
	nodeBackdating   = 24 * time.Hour
	clientBackdating = time.Hour
)

// leafTemplate returns the template of a certificate that can't sign others.
func leafTemplate(name string, notBefore, notAfter time.Time, usages ...x509.ExtKeyUsage) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usages,
		BasicConstraintsValid: true,
	}
}
