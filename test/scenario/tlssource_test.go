package scenario_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/pki"
)

// A member with a source joins members with files. Each fault of the source is named, and
// each change takes effect without a restart.
func TestPeerTLSSource(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		certs, foreign := newCertified(t), testcert.New(t, "foreign")
		stranger := foreign.Issue("n4", -time.Minute, 24*time.Hour)
		var source testcert.Source
		source.Set(certs.ca.Credentials(stranger), nil)
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			if certs.config(name, cfg); name == "n4" {
				cfg.PeerTLS = muster.PeerTLS{Source: source.Load}
			}
		}})
		c.Start("n4")
		n4 := c.Member("n4")
		own := certs.pairs["n4"]
		c.Until(ctx, "n4 names the wrong authority", func() bool { return why(n4, "tls_unknown_authority", "CN=foreign") })

		source.Set(pki.Credentials{}, errors.New("the vault is sealed"))
		c.Until(ctx, "n4 names the source's error", func() bool { return why(n4, "tls_files", "source", "the vault is sealed") })

		source.Set(certs.ca.Credentials(own), nil)
		c.Ready(ctx, "n4")
		propose(t, n4, "joined")

		source.Set(certs.ca.Credentials(own, certs.pairs["n1"]), nil)
		c.Cut("n1", "n4")
		c.Until(ctx, "n4 refuses n1", func() bool { return why(n4, "tls_certificate_refused", "CN=n1", "was revoked") })

		source.Set(certs.ca.Credentials(certs.ca.Issue("n4", -time.Minute, 24*time.Hour)), nil)
		c.Until(ctx, "n4 accepts n1 again", func() bool { return !why(n4, "tls_certificate_refused") })
		propose(t, n4, "renewed")
	})
}

// A certificate of the cluster's authority replaces the approval of a new node, also if it
// comes from a source.
func TestPeerTLSSourceApprovesNodes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ca := testcert.New(t, "ca")
		var source testcert.Source
		source.Set(ca.Credentials(ca.Issue("member", -time.Minute, 24*time.Hour)), nil)
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) {
			private.Options(cfg).Confidential = func() bool { return true }
			cfg.PeerTLS.Source = source.Load
		}})
		propose(t, c.Join(t.Context(), "n4"), "joined")
	})
}

func TestUnusablePeerTLSSourceIsAConfigError(t *testing.T) {
	ca := testcert.New(t, "ca")
	var failing, rootless testcert.Source
	failing.Set(pki.Credentials{}, errors.New("the vault is sealed"))
	rootless.Set(pki.Credentials{Certificate: ca.Credentials(ca.Issue("a", -time.Minute, time.Hour)).Certificate}, nil)
	for _, c := range []struct {
		tls  muster.PeerTLS
		want string // "" if the node starts
	}{
		{muster.PeerTLS{Source: failing.Load}, "the vault is sealed"},
		{muster.PeerTLS{Source: rootless.Load}, "no Roots"},
		{muster.PeerTLS{Source: rootless.Load, SystemRoots: true, AllowedCNs: []string{"a"}}, ""},
		{muster.PeerTLS{Source: rootless.Load, Auto: true}, "PeerTLS.Source replaces"},
		{muster.PeerTLS{Source: rootless.Load, CAFile: ca.File}, "PeerTLS.Source replaces"},
		{muster.PeerTLS{Source: rootless.Load, CRLFile: "crl"}, "PeerTLS.Source replaces"},
		{muster.PeerTLS{Source: rootless.Load, ClientCertFile: "c", ClientKeyFile: "k"}, "PeerTLS.Source replaces"},
	} {
		cfg := muster.Config{Name: "a", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", Single: true, PeerTLS: c.tls}
		node, err := muster.Start(t.Context(), cfg, new(mustertest.Journal))
		if err == nil {
			_ = node.Close()
		}
		if (c.want == "") != (err == nil) || err != nil && !(errors.Is(err, muster.ErrConfig) && strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %v, want %q", c.tls, err, c.want)
		}
	}
}
