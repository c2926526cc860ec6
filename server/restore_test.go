package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// protectedNode returns the configuration of a node outside loopback, with a join token and an empty data directory.
func protectedNode(t *testing.T) Config {
	network := bubble.AsTCP(transport.NewMemory().Node("n1"))
	cfg := Config{Listen: "n1:2379", Auth: Auth{BcryptCost: 4}, CacheBytes: 1 << 20}
	cfg.Node = muster.Config{
		Name: "n1", DataDir: t.TempDir(), Single: true, PeerListen: "n1:2380", Network: network, JoinToken: "the token of this cluster",
	}
	private.Options(&cfg.Node).ClientNetwork = network
	return cfg
}

// savedSnapshot returns a snapshot file with the given note. It has users if password is not empty.
func savedSnapshot(t *testing.T, password string, note snapshot.Note) string {
	t.Helper()
	cfg, file := protectedNode(t), filepath.Join(t.TempDir(), "saved.db")
	cfg.Node.AllowUnauthenticated, cfg.Auth.RootPassword = true, password
	s, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // the server enables authentication in the background
	if _, err := snapshot.SaveAs(t.Context(), s.store, file, file, snapshot.SaveOptions{Note: note}); err != nil {
		t.Fatal(err)
	}
	return file
}

// The old cluster may have been protected by settings or by users that the restored one lacks.
func TestRestoredDataIsNotServedAtAnOpenPort(t *testing.T) {
	for name, tt := range map[string]struct {
		password string
		change   func(*Config)
		refused  string
	}{
		"no users":      {"", func(*Config) {}, "the client port"},
		"users":         {"secret", func(*Config) {}, ""},
		"no join token": {"secret", func(c *Config) { c.Node.JoinToken = "" }, "the peer port"},
		"token":         {"", func(c *Config) { c.Node.JoinToken, c.Node.Token = "", muster.NewToken(0) }, ""},
		"token and TLS": {"", func(c *Config) { c.Node.JoinToken, c.Node.Token, c.TLS.Auto = "", muster.NewToken(0), true }, "the client port"},
		"http":          {"", func(c *Config) { c.Listen = "http://n1:2379" }, ""},
		"allowed":       {"", func(c *Config) { c.Node.AllowUnauthenticated = true }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				cfg := protectedNode(t)
				tt.change(&cfg)
				if _, err := Restore(savedSnapshot(t, tt.password, snapshot.Note{}), cfg.Node.DataDir, RestoreOptions{Name: "n1"}); err != nil {
					t.Fatal(err)
				}
				for range 2 { // a refused start records nothing
					s, err := Start(t.Context(), cfg)
					if err == nil {
						err = errors.Join(s.Ready(t.Context()), s.Close())
					}
					switch {
					case tt.refused == "" && err != nil:
						t.Fatal(err)
					case tt.refused != "" && (!errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), tt.refused)):
						t.Fatalf("got %v, want a refusal of %s", err, tt.refused)
					}
				}
			})
		})
	}
}

func TestNoServerStartsAfterAFailedRestore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cfg := protectedNode(t)
		cfg.Node.AllowUnauthenticated = true
		if _, err := Restore(filepath.Join(t.TempDir(), "missing"), cfg.Node.DataDir, RestoreOptions{}); !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		s, err := Start(t.Context(), cfg)
		if err == nil {
			s.Close()
		}
		if !errors.Is(err, muster.ErrData) {
			t.Errorf("got %v, want ErrData", err)
		}
	})
}

func TestRestoreReturnsWhatIsMissing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		file := savedSnapshot(t, "", snapshot.Note{Doubt: []string{"a key", "a lease"}})
		if r, err := Restore(file, t.TempDir(), RestoreOptions{Name: "n1"}); err != nil || r.Doubt != "a key\na lease" {
			t.Errorf("got the doubt %q and %v", r.Doubt, err)
		}
	})
}
