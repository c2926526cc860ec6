package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// Each port is judged by its own address and its own protection. The host n1 is outside loopback.
func TestOpenPortFoundsNoCluster(t *testing.T) {
	const joinToken = "the token of this cluster"
	withCertificate := func(t *testing.T, c *Config) *testcert.Authority {
		ca := testcert.New(t, "ca")
		own := ca.Issue("n1", -time.Hour, time.Hour)
		c.TLS.CertFile, c.TLS.KeyFile = own.Cert, own.Key
		return ca
	}
	withOneAuthority := func(t *testing.T, c *Config) {
		c.TLS.CAFile = withCertificate(t, c).File
		c.Node.PeerTLS = muster.PeerTLS{CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile, CAFile: c.TLS.CAFile}
	}
	for _, tt := range []struct {
		name, listen, peer string
		change             func(*testing.T, *Config)
		refused            string // the port that the refusal names; "" if the cluster is founded
	}{
		{name: "plain", listen: "n1:2379", peer: "http://n1:2380", refused: "client port n1:2379"},
		{name: "both", listen: "n1:2379", peer: "n1:2380", refused: "peer port n1:2380 and client port n1:2379"},
		{name: "http for clients only", listen: "http://n1:2379", peer: "n1:2380", refused: "the peer port n1:2380 could"},
		{name: "http", listen: "http://n1:2379", peer: "http://n1:2380"},
		{name: "http at one of two", listen: "http://n1:2379,n1:2479", peer: "http://n1:2380", refused: "client port n1:2479"},
		{"metrics", "http://n1:2379", "http://n1:2380", func(_ *testing.T, c *Config) { c.ListenMetrics = "n1:2381" }, ""},
		{"allowed", "n1:2379", "n1:2380", func(_ *testing.T, c *Config) { c.Node.AllowUnauthenticated = true }, ""},
		{"token", "n1:2379", "n1:2380", func(_ *testing.T, c *Config) { c.Node.Token = muster.NewToken(0) }, ""},
		{"join token", "n1:2379", "n1:2380", func(_ *testing.T, c *Config) { c.Node.JoinToken = joinToken }, "the client port"},
		{"root password", "n1:2379", "n1:2380", func(_ *testing.T, c *Config) { c.Auth.RootPassword = "secret" }, "the peer port"},
		{"join token and root password", "n1:2379", "n1:2380", func(_ *testing.T, c *Config) {
			c.Node.JoinToken, c.Auth.RootPassword = joinToken, "secret"
		}, ""},
		{"TLS without an authority", "n1:2379", "n1:2380", func(t *testing.T, c *Config) {
			c.Node.Token = muster.NewToken(0)
			withCertificate(t, c)
		}, "the client port"},
		{"TLS with an authority", "n1:2379", "n1:2380", func(t *testing.T, c *Config) {
			c.Node.Token, c.TLS.CAFile = muster.NewToken(0), withCertificate(t, c).File
		}, ""},
		{"optional client certificates", "n1:2379", "n1:2380", func(t *testing.T, c *Config) {
			c.Node.Token, c.TLS.CAFile, c.TLS.NoClientAuth = muster.NewToken(0), withCertificate(t, c).File, true
		}, "the client port"},
		{"one authority", "n1:2379", "n1:2380", withOneAuthority, "peer port n1:2380 with a client's certificate"},
		{"one authority and the members' names", "n1:2379", "n1:2380", func(t *testing.T, c *Config) {
			withOneAuthority(t, c)
			c.Node.PeerTLS.AllowedCNs = []string{"n1"}
		}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				network := bubble.AsTCP(transport.NewMemory().Node("n1"))
				cfg := Config{Listen: tt.listen, Auth: Auth{BcryptCost: 4}, CacheBytes: 1 << 20}
				cfg.Node = muster.Config{Name: "n1", DataDir: t.TempDir(), Single: true, PeerListen: tt.peer, Network: network}
				private.Options(&cfg.Node).ClientNetwork = network
				if tt.change != nil {
					tt.change(t, &cfg)
				}
				s, err := Start(t.Context(), cfg)
				if err == nil {
					err = errors.Join(s.Ready(t.Context()), s.Close())
				}
				switch {
				case tt.refused == "" && err != nil:
					t.Error(err)
				case tt.refused != "" && (!errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), tt.refused)):
					t.Errorf("got %v, want a refusal of %s", err, tt.refused)
				}
			})
		})
	}
}

// A port that needs a password, or is open on request, is no permission to open the other port.
func TestRestartOpensNoPort(t *testing.T) {
	const joinToken = "the token of this cluster"
	dropJoinToken := func(c *Config) { c.Node.JoinToken = "" }
	for name, tt := range map[string]struct {
		first, second func(*Config)
		refused       string
	}{
		"root password":    {func(c *Config) { c.Auth.RootPassword = "secret" }, dropJoinToken, "the peer port"},
		"http for clients": {func(c *Config) { c.Listen = "http://n1:2379" }, dropJoinToken, "the peer port"},
		"http for peers": {
			func(c *Config) {
				c.Node.JoinToken, c.Node.PeerListen, c.NoClientPort, c.Listen = "", "http://n1:2380", true, ""
			},
			func(c *Config) { c.NoClientPort, c.Listen = false, "n1:2379" }, "the client port",
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				network := bubble.AsTCP(transport.NewMemory().Node("n1"))
				cfg := Config{Listen: "n1:2379", Auth: Auth{BcryptCost: 4}, CacheBytes: 1 << 20}
				cfg.Node = muster.Config{
					Name: "n1", DataDir: t.TempDir(), Single: true, PeerListen: "n1:2380", Network: network, JoinToken: joinToken,
				}
				private.Options(&cfg.Node).ClientNetwork = network
				run := func() error {
					s, err := Start(t.Context(), cfg)
					if err != nil {
						return err
					}
					return errors.Join(s.Ready(t.Context()), s.Close())
				}
				tt.first(&cfg)
				if err := run(); err != nil {
					t.Fatal(err)
				}
				tt.second(&cfg)
				for range 2 { // a refused start records nothing
					if err := run(); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), tt.refused) {
						t.Errorf("got %v, want a refusal of %s", err, tt.refused)
					}
				}
			})
		})
	}
}
