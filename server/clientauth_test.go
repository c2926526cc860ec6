package server

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestAuthorityRequiresClientCertificates(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		own, app := ca.Issue("server", -time.Hour, time.Hour), ca.Issue("app", -time.Hour, time.Hour)
		var withRoots, withoutRoots testcert.Source
		credentials := ca.Credentials(own)
		withRoots.Set(credentials, nil)
		credentials.Roots = nil
		withoutRoots.Set(credentials, nil)
		for name, tt := range map[string]struct {
			tls      TLS
			required bool
		}{
			"three files":             {TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File}, true},
			"and allowed names":       {TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, AllowedCNs: []string{"app"}}, true},
			"three files, turned off": {TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, NoClientAuth: true}, false},
			"two files":               {TLS{CertFile: own.Cert, KeyFile: own.Key}, false},
			"a source":                {TLS{Source: withRoots.Load}, true},
			"a source, turned off":    {TLS{Source: withRoots.Load, NoClientAuth: true}, false},
			"a source without roots":  {TLS{Source: withoutRoots.Load}, false},
		} {
			s, _ := single(t, func(c *Config) { c.TLS = tt.tls })
			if err := putOver(t, s.ClientAddr(), clientConfig(t, ca.File, &app), patience); err != nil {
				t.Errorf("%s, with a certificate: %v", name, err)
			}
			if _, _, err := getOver(t, s.ClientAddr()+"/v1/status", clientConfig(t, ca.File, nil), false); (err != nil) != tt.required {
				t.Errorf("%s, without a certificate: error %v, want refused = %t", name, err, tt.required)
			}
		}
	})
}

// The default must not lock out the clients with passwords that a member has admitted so far.
func TestExistingMemberAsksWhetherClientsNeedCertificates(t *testing.T) {
	ca := testcert.New(t, "ca")
	own := ca.Issue("server", -time.Hour, time.Hour)
	run := func(dir string, required, admitted bool) error {
		s, err := Start(t.Context(), Config{
			Listen: "127.0.0.1:0",
			TLS:    TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, ClientAuth: required, NoClientAuth: admitted},
			Node:   muster.Config{Name: "n1", DataDir: dir, Single: true, PeerListen: "127.0.0.1:0"},
		})
		if err != nil {
			return err
		}
		return errors.Join(s.Ready(t.Context()), s.Close())
	}
	fresh, existing := filepath.Join(t.TempDir(), "fresh"), t.TempDir()
	if err := errors.Join(run(fresh, false, false), run(fresh, false, false), run(existing, false, true)); err != nil {
		t.Fatal(err)
	}

	before, _ := os.ReadFile(filepath.Join(existing, "identity"))
	for range 2 {
		if err := run(existing, false, false); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), "TLS.NoClientAuth") {
			t.Fatalf("start without the setting: %v", err)
		}
	}
	if after, _ := os.ReadFile(filepath.Join(existing, "identity")); len(before) == 0 || !slices.Equal(before, after) {
		t.Error("the refused start has changed the identity file")
	}
	if err := errors.Join(run(existing, false, true), run(existing, true, false), run(existing, false, false)); err != nil {
		t.Errorf("after the choice: %v", err)
	}
}

// A mistyped path must leave nothing behind, because a restore refuses a directory that is not empty.
func TestRefusedStartWithAuthorityCreatesNoDirectory(t *testing.T) {
	ca := testcert.New(t, "ca")
	own, dir := ca.Issue("server", -time.Hour, time.Hour), filepath.Join(t.TempDir(), "mistyped")
	_, err := Start(t.Context(), Config{
		Listen: "127.0.0.1:0",
		TLS:    TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File},
		Node:   muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0"},
	})
	if _, statErr := os.Stat(dir); !errors.Is(err, startup.ErrNoStartMode) || !errors.Is(statErr, os.ErrNotExist) {
		t.Errorf("start: %v; the directory: %v", err, statErr)
	}
}
