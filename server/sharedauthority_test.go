package server

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestAuthorityIsSharedOnlyIfClientsCanReachThePeerPort(t *testing.T) {
	peers, clients := testcert.New(t, "ca"), testcert.New(t, "ca") // only their keys differ
	peer, client := peers.Issue("n1", -time.Hour, time.Hour), clients.Issue("n1", -time.Hour, time.Hour)
	first, _ := os.ReadFile(peers.File)
	second, _ := os.ReadFile(clients.File)
	both := filepath.Join(t.TempDir(), "both.pem")
	if err := os.WriteFile(both, slices.Concat(first, second), 0o600); err != nil {
		t.Fatal(err)
	}
	var source testcert.Source
	source.Set(peers.Credentials(peer), nil)
	auto := TLS{Auto: true, CAFile: clients.File, ClientAuth: true}
	for name, tt := range map[string]struct {
		change func(*Config)
		shared bool
	}{
		"two authorities":            {func(*Config) {}, false},
		"two, with --auto-tls":       {func(c *Config) { c.TLS = auto }, false},
		"two, with a source":         {func(c *Config) { c.Node.PeerTLS = muster.PeerTLS{Source: source.Load} }, false},
		"one authority":              {func(c *Config) { c.TLS.CAFile = peers.File }, true},
		"one, with --auto-tls":       {func(c *Config) { c.TLS, c.Node.PeerTLS.CAFile = auto, both }, true},
		"one, with a source":         {func(c *Config) { c.TLS = TLS{Source: source.Load, ClientAuth: true} }, true},
		"both for clients":           {func(c *Config) { c.TLS.CAFile = both }, true},
		"both for members":           {func(c *Config) { c.Node.PeerTLS.CAFile = both }, true},
		"one, and allowed names":     {func(c *Config) { c.TLS.CAFile, c.Node.PeerTLS.AllowedCNs = both, []string{"n1"} }, false},
		"one, and a join token":      {func(c *Config) { c.TLS.CAFile, c.Node.JoinToken = both, "secret" }, false},
		"one, but no client has one": {func(c *Config) { c.TLS.CAFile, c.TLS.NoClientAuth = both, true }, false},
	} {
		c := Config{TLS: TLS{CertFile: client.Cert, KeyFile: client.Key, CAFile: clients.File}}
		c.Node.PeerTLS = muster.PeerTLS{CertFile: peer.Cert, KeyFile: peer.Key, CAFile: peers.File}
		tt.change(&c)
		if got := c.sharedPeerCredentials() != nil; got != tt.shared {
			t.Errorf("%s: shared = %v, want %v", name, got, tt.shared)
		}
	}
}

// A machine may use its member's certificate as a user, too. That must not cut the member off.
func TestCertificateNamesMember(t *testing.T) {
	st := &cluster.Status{
		Members: []cluster.MemberStatus{
			{Member: cluster.Member{Name: "n1", PeerAddr: "a.example:2380"}},
			{Member: cluster.Member{Name: "n2", PeerAddr: "localhost:2380"}},
		},
		Announced: []cluster.Announced{{PeerURLs: []string{"https://b.example:2380"}}},
	}
	for _, tt := range []struct {
		name, host string
		want       bool
	}{
		{"n1", "other.example", true},
		{"app", "a.example", true},
		{"app", "b.example", true},
		{"app", "other.example", false},
		{"app", "localhost", false},
	} {
		cert := &x509.Certificate{Subject: pkix.Name{CommonName: tt.name}, DNSNames: []string{tt.host}}
		if got := namesMember(cert, st); got != tt.want {
			t.Errorf("%s at %s: got %v, want %v", tt.name, tt.host, got, tt.want)
		}
	}
}
