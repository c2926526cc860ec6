package certs

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/pki"
)

// checkError fails the test unless err contains want. An empty want stands for no error.
func checkError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", name, err, want)
	}
}

func TestCheckAllowed(t *testing.T) {
	ca := testcert.New(t, "ca")
	a, b := ca.Issue("a", -time.Hour, time.Hour), ca.Issue("b", -time.Hour, time.Hour)
	list := filepath.Join(t.TempDir(), "crl.pem")
	ca.Revoke(list, b)
	var source testcert.Source
	source.Set(ca.Credentials(a, b), nil)
	for _, tt := range []struct {
		name string
		port Port
		of   testcert.Pair
		want string // "" if the certificate is accepted
	}{
		{"no restriction", Port{}, a, ""},
		{"not revoked", Port{Files: Files{Revoked: list}}, a, ""},
		{"revoked", Port{Files: Files{Revoked: list}}, b, "was revoked (" + list + ")"},
		{"revoked by the source", Port{Source: source.Load}, b, "was revoked (by the source)"},
		{"one of the common names", Port{CommonNames: []string{"x", "a"}}, a, ""},
		{"another common name", Port{CommonNames: []string{"x", "a"}}, b, "is not allowed (allowed: x, a)"},
		{"an empty common name", Port{CommonNames: []string{""}}, a, "is not allowed"},
		{"one of the hosts", Port{Hostnames: []string{"x", "b"}}, b, ""},
		{"one of its addresses", Port{Hostnames: []string{"127.0.0.1"}}, b, ""},
		{"another host", Port{Hostnames: []string{"x"}}, b, "none of the allowed names (x)"},
	} {
		tt.port.Files.Cert, tt.port.Files.Key = a.Cert, a.Key
		h, err := tt.port.Load(x509.ExtKeyUsageServerAuth)
		if err != nil {
			t.Fatal(err)
		}
		chain := []*x509.Certificate{ca.Credentials(tt.of).Certificate.Leaf}
		checkError(t, tt.name, h.checkAllowed(tls.ConnectionState{PeerCertificates: chain}), tt.want)
	}
	for _, file := range []string{a.Cert, filepath.Join(t.TempDir(), "nowhere")} {
		checkError(t, "unusable list", Port{Files: Files{Cert: a.Cert, Key: a.Key, Revoked: file}}.Check(), file)
	}
}

func TestIncompleteCredentialsAreRefused(t *testing.T) {
	ca := testcert.New(t, "ca")
	a, b := ca.Issue("a", -time.Hour, time.Hour), ca.Issue("b", -time.Hour, time.Hour)
	for want, change := range map[string]func(*pki.Credentials){
		"":                        func(c *pki.Credentials) { c.Certificate.Leaf = nil },
		"no certificate":          func(c *pki.Credentials) { c.Certificate.Certificate = nil },
		"with a private key":      func(c *pki.Credentials) { c.Certificate.PrivateKey = nil },
		"no Roots":                func(c *pki.Credentials) { c.Roots = nil },
		"without a serial number": func(c *pki.Credentials) { c.Revoked = make([]x509.RevocationListEntry, 1) },
		"invalid certificate":     func(c *pki.Credentials) { c.Certificate.Leaf, c.Certificate.Certificate = nil, [][]byte{{1}} },
		"doesn't match":           func(c *pki.Credentials) { c.Certificate.PrivateKey = ca.Credentials(b).Certificate.PrivateKey },
	} {
		c := ca.Credentials(a)
		change(&c)
		var source testcert.Source
		source.Set(c, nil)
		checkError(t, "Check", Port{Source: source.Load, Mutual: true}.Check(), want)
	}
}

func TestSelfSigned(t *testing.T) {
	now := time.Now()
	pair, err := SelfSigned([]string{"localhost", "::1"}, now, now.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	if leaf.VerifyHostname("::1") != nil || leaf.VerifyHostname("localhost") != nil || leaf.SerialNumber.BitLen() < 64 {
		t.Errorf("for %v, %v, with serial number %v", leaf.DNSNames, leaf.IPAddresses, leaf.SerialNumber)
	}
}
