package server

import (
	"crypto/tls"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/pki"
)

// Each connection of a client is checked against what the source returns at that time.
func TestTLSSourceChangesWithoutRestart(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		first, second := testcert.New(t, "first"), testcert.New(t, "second")
		own, app := first.Issue("server", -time.Hour, time.Hour), first.Issue("app", -time.Hour, time.Hour)
		nextOwn, nextApp := second.Issue("server", -time.Hour, time.Hour), second.Issue("app", -time.Hour, time.Hour)
		var source testcert.Source
		source.Set(first.Credentials(own), nil)
		s, log := single(t, func(c *Config) { c.TLS = TLS{Source: source.Load, ClientAuth: true} })
		if err := putOver(t, s.ClientAddr(), clientConfig(t, first.File, &app), patience); err != nil {
			t.Fatal(err)
		}
		expect := func(what string, client *tls.Config, accepted bool) {
			t.Helper()
			if _, _, err := getOver(t, s.ClientAddr()+"/health", client, false); (err == nil) != accepted {
				t.Errorf("%s: error %v, want accepted = %t", what, err, accepted)
			}
		}

		source.Set(pki.Credentials{}, errors.New("the vault is sealed"))
		expect("the source fails", clientConfig(t, first.File, &app), false)
		log.want(t, "the vault is sealed")
		source.Set(pki.Credentials{Certificate: first.Credentials(own).Certificate}, nil)
		expect("the source has no roots", clientConfig(t, first.File, &app), false)

		source.Set(first.Credentials(own), nil)
		expect("the source works again", clientConfig(t, first.File, &app), true)
		expect("no certificate", clientConfig(t, first.File, nil), false)
		expect("another authority", clientConfig(t, first.File, &nextApp), false)

		source.Set(first.Credentials(own, app), nil)
		expect("revoked", clientConfig(t, first.File, &app), false)

		source.Set(second.Credentials(nextOwn), nil)
		expect("the new authority", clientConfig(t, second.File, &nextApp), true)
		expect("the old authority", clientConfig(t, second.File, &app), false)
	})
}

func TestUnusableTLSSourceIsAConfigError(t *testing.T) {
	var empty, failing testcert.Source
	failing.Set(pki.Credentials{}, errors.New("the vault is sealed"))
	for _, c := range []struct {
		tls  TLS
		want string
	}{
		{TLS{Source: failing.Load}, "the vault is sealed"},
		{TLS{Source: empty.Load}, "no certificate"},
		{TLS{Source: empty.Load, Auto: true}, "TLS.Source replaces"},
		{TLS{Source: empty.Load, CertFile: "c", KeyFile: "k"}, "TLS.Source replaces"},
		{TLS{Source: empty.Load, ClientKeyFile: "k"}, "TLS.Source replaces"},
		{TLS{Source: empty.Load, CAFile: "ca"}, "TLS.Source replaces"},
		{TLS{Source: empty.Load, ClientAuth: true, CRLFile: "crl"}, "TLS.Source replaces"},
	} {
		node := muster.Config{DataDir: filepath.Join(t.TempDir(), "d"), Single: true, PeerListen: "127.0.0.1:0"}
		_, err := Start(t.Context(), Config{Listen: "127.0.0.1:0", TLS: c.tls, Node: node})
		if !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.tls, err, c.want)
		}
	}
}
