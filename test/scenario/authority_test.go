package scenario_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/pki"
)

// tokenCluster is a cluster whose nodes have a token, and whose traffic is recorded.
type tokenCluster struct {
	*mustertest.Cluster
	t      *testing.T
	token  string            // of the nodes that tokens doesn't list
	tokens map[string]string // by the name of the node; "" for none
	more   func(name string, cfg *muster.Config)

	mu      sync.Mutex
	traffic []byte
}

// newTokenCluster returns a cluster that has not started. Its certificates last one minute.
func newTokenCluster(t *testing.T) *tokenCluster {
	c := &tokenCluster{t: t, token: muster.NewToken(0), tokens: map[string]string{}}
	c.Cluster = mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
		token, ok := c.tokens[name]
		if !ok {
			token = c.token
		}
		cfg.Token, cfg.CertificateTTL, cfg.Network = token, time.Minute, recordingNetwork{cfg.Network, c}
		if c.more != nil {
			c.more(name, cfg)
		}
	}})
	return c
}

// startTokenCluster returns a running cluster in which every member has the authority.
func startTokenCluster(t *testing.T) *tokenCluster {
	c := newTokenCluster(t)
	c.Start()
	c.sync()
	return c
}

// sync waits until the running members are ready and have the newest authorities and tokens.
func (c *tokenCluster) sync() (trust pki.Trust) {
	c.t.Helper()
	c.Ready(c.t.Context())
	for _, name := range c.Running() {
		var err error
		if trust, err = c.Member(name).Authority().Sync(within(c.t, mustertest.Patience)); err != nil || !trust.Exclusive {
			c.t.Fatalf("%s: %+v, %v", name, trust, err)
		}
	}
	return trust
}

// authority returns the authority as a follower sees it.
func (c *tokenCluster) authority() *private.Authority {
	return private.AuthorityOf(follower(c.t.Context(), c.Cluster).Authority())
}

func (c *tokenCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// addToken adds a new token to the cluster and returns it.
func (c *tokenCluster) addToken(ttl time.Duration) string {
	c.t.Helper()
	token := muster.NewToken(ttl)
	c.must(c.Leader(c.t.Context()).Authority().AddToken(c.t.Context(), token))
	return token
}

func (c *tokenCluster) revoke(token string) {
	c.t.Helper()
	info, err := muster.ParseToken(token)
	c.must(err)
	c.must(c.Leader(c.t.Context()).Authority().RevokeToken(c.t.Context(), info.ID))
}

func (c *tokenCluster) awaitWhy(name, code string, words ...string) {
	c.t.Helper()
	state := fmt.Sprintf("%s reports %s with %q", name, code, words)
	c.Until(c.t.Context(), state, func() bool { return why(c.Member(name), code, words...) })
}

// takeTraffic returns what the nodes have sent since the last call.
func (c *tokenCluster) takeTraffic() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.traffic
	c.traffic = nil
	return out
}

// recordingNetwork records both directions of the connections that it dials.
type recordingNetwork struct {
	muster.Network
	c *tokenCluster
}

func (n recordingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return recordingConn{conn, n.c}, nil
}

type recordingConn struct {
	net.Conn
	c *tokenCluster
}

func (r recordingConn) record(p []byte) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	r.c.traffic = append(r.c.traffic, p...)
}

func (r recordingConn) Read(p []byte) (int, error) {
	n, err := r.Conn.Read(p)
	r.record(p[:n])
	return n, err
}

func (r recordingConn) Write(p []byte) (int, error) {
	r.record(p)
	return r.Conn.Write(p)
}

// writeAtEachMember starts one writer for each running member. Each waits for its command before
// it sends the next, so a lost message makes it fail. The result stops the writers.
func (c *tokenCluster) writeAtEachMember(names ...string) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var writers sync.WaitGroup
	for _, name := range names {
		m := c.Member(name)
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				if _, err := m.Propose(within(c.t, 5*time.Second), fmt.Appendf(nil, "%s-%d", name, i)); err != nil {
					c.t.Errorf("a write at %s failed: %v", name, err)
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	return func() { cancel(); writers.Wait() }
}

func TestTokenHidesTheTrafficAndStaysOffTheDisk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		for _, name := range []string{"n3", "n4", "n1", "n2"} {
			c.Start(name)
			time.Sleep(time.Second)
		}
		c.sync()
		added := c.addToken(time.Hour)
		propose(t, c.Member("n4"), "a confidential command")
		c.Agree(t.Context())
		traffic := c.takeTraffic()
		for _, text := range []string{"confidential", "peer_addr", c.token[8:], added[8:]} {
			if len(traffic) == 0 || bytes.Contains(traffic, []byte(text)) {
				t.Errorf("%d bytes of traffic contain %q", len(traffic), text)
			}
		}
		var backup bytes.Buffer
		_, err := c.Member("n1").Backup(t.Context(), &backup)
		c.must(err)
		wantNoSecret := func(name string, b []byte) {
			for _, text := range []string{`"secret"`, `secret\"`, c.token[8:], added[8:]} {
				if bytes.Contains(b, []byte(text)) {
					t.Errorf("%s contains %q", name, text)
				}
			}
		}
		wantNoSecret("the backup", backup.Bytes())
		c.must(filepath.WalkDir(c.Dir("n1"), func(path string, d fs.DirEntry, _ error) error {
			b, _ := os.ReadFile(path)
			wantNoSecret(path, b)
			return nil
		}))
		info, err := os.Stat(filepath.Join(c.Dir("n1"), "keyring"))
		if err != nil || info.Mode().Perm() != 0o600 && runtime.GOOS != "windows" {
			t.Errorf("the keyring: %v, %v", info, err)
		}
	})
}

func TestNodeWithoutAValidTokenIsToldWhy(t *testing.T) {
	depth.Slow(t)
	for _, tt := range []struct {
		name       string
		token      func(c *tokenCluster) string
		own, other string // what the node and a member report
	}{
		{"none", func(*tokenCluster) string { return "" }, "this node has none", "it has no cluster token"},
		{"auto-tls", func(c *tokenCluster) string {
			c.more = func(_ string, cfg *muster.Config) { cfg.PeerTLS.Auto = true }
			return ""
		}, "this node has none", "it has no cluster token"},
		{"foreign", func(*tokenCluster) string { return muster.NewToken(0) }, "another cluster", "another cluster"},
		{"revoked", func(c *tokenCluster) string {
			token := c.addToken(0)
			c.revoke(token)
			return token
		}, "this node's token was revoked", "was revoked"},
		{"expired", func(c *tokenCluster) string {
			c.Isolate("n4")
			return c.addToken(3 * time.Second)
		}, "this node's token has expired", "has expired"},
	} {
		subtestInVirtualTime(t, tt.name, func(t *testing.T) {
			c := startTokenCluster(t)
			c.tokens["n4"] = tt.token(c)
			c.sync()
			c.Start("n4")
			time.Sleep(4 * time.Second)
			c.Heal()
			c.awaitWhy("n4", "tls_token", tt.own)
			c.awaitWhy("n1", "tls_token", tt.other)
			if n := len(c.Member("n1").Status().Members); n != 3 || bytes.Contains(c.takeTraffic(), []byte(`"name":"n1"`)) {
				t.Fatalf("the cluster has %d members, or has told the node their names", n)
			}
			c.Crash("n4")
			c.tokens["n4"] = "\ufeff " + c.addToken(time.Hour) + "\r\n"
			c.Start("n4")
			c.sync()
		})
	}
}

func TestSyncWaitsForTheFounding(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		c.Start("n1")
		if _, err := c.Member("n1").Authority().Sync(t.Context()); !errors.Is(err, muster.ErrNotMember) {
			t.Errorf("without the other founders: %v", err)
		}
		c.Start("n2", "n3")
		_, err := c.Member("n3").Authority().Sync(within(t, mustertest.Patience))
		c.must(err)
	})
}

func TestStartRefusesAnUnusableToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startTokenCluster(t)
		expired := muster.NewToken(time.Second)
		time.Sleep(2 * time.Second)
		for token, want := range map[string]string{expired: "expired at", c.token[:50]: "cut short"} {
			c.tokens["n4"] = token
			if _, err := c.TryStart("n4"); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		c.Crash("n1")
		c.tokens["n1"] = ""
		if _, err := c.TryStart("n1"); !errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), "protected by a cluster token") {
			t.Errorf("a member without its token: %v", err)
		}
	})
}

// TestClusterOutlivesItsCertificatesAndTokens switches a cluster off for a year.
func TestClusterOutlivesItsCertificatesAndTokens(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		c.token = muster.NewToken(time.Hour)
		c.Start()
		c.sync()
		c.Crash("n1", "n2", "n3")
		time.Sleep(365 * 24 * time.Hour)
		c.Start()
		c.sync()
		propose(t, c.Member("n1"), "after")
		c.Wipe("n2")
		c.tokens["n2"] = c.addToken(time.Hour)
		c.Start("n2")
		c.sync()
		checkAppliedOnce(t, c.Cluster, "after")
	})
}

// TestChangesOfTrustFailNoWrite renews certificates, revokes the founding token and replaces the
// authority while every member writes.
func TestChangesOfTrustFailNoWrite(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startTokenCluster(t)
		first := c.sync().Authorities[0]
		stop := c.writeAtEachMember(c.Running()...)
		defer stop()
		term := c.Leader(ctx).Status().Term
		c.revoke(c.token)
		for range 3 {
			time.Sleep(25 * time.Second)
			for _, step := range []func(*private.Authority, context.Context) error{(*private.Authority).Rotate, (*private.Authority).Retire} {
				c.must(step(c.authority(), ctx))
				c.must(step(c.authority(), ctx)) // has no effect
			}
		}
		time.Sleep(5 * time.Second)
		if now := c.sync().Authorities; len(now) != 1 || now[0].Equal(first) {
			t.Errorf("%d authorities, or still the first", len(now))
		}
		if now := c.Leader(ctx).Status().Term; now != term {
			t.Errorf("the term has changed from %d to %d", term, now)
		}
		for _, name := range c.Running() {
			if reasons := c.Member(name).Why(); len(reasons) > 0 {
				t.Errorf("%s reports %v", name, reasons)
			}
		}
	})
}

func TestMemberThatMissedARotationReturns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startTokenCluster(t)
		down := c.Leader(ctx).Name
		c.Crash(down)
		c.must(c.Leader(ctx).Authority().Rotate(ctx))
		c.must(c.Leader(ctx).Authority().Retire(ctx))
		c.Start(down)
		c.sync()

		// Without a token that the member knows, it would be locked out.
		c.Crash(down)
		c.revoke(c.token)
		c.must(c.Leader(ctx).Authority().Rotate(ctx))
		if err := c.Leader(ctx).Authority().Retire(ctx); !errors.Is(err, muster.ErrRefused) || !strings.Contains(err.Error(), down) {
			t.Fatalf("retire while %s is down: %v", down, err)
		}
		c.Start(down)
		c.Ready(ctx)
		c.must(c.Leader(ctx).Authority().Retire(ctx))
		c.Restart(c.Running()...)
		if trust := c.sync(); len(trust.Authorities) != 1 || !trust.Tokens[0].Revoked {
			t.Fatalf("after a restart: %+v", trust)
		}
	})
}

// TestRemovedMemberIsShutOut starts a removed member from a copy of its disk, which has all keys.
func TestRemovedMemberIsShutOut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startTokenCluster(t)
		n4 := c.Join(ctx, "n4")
		c.sync()
		keyring := filepath.Join(c.Dir("n4"), "keyring")
		secrets, err := os.ReadFile(keyring)
		c.must(err)
		disk := c.CopyDir("n4")
		c.must(c.Member("n1").Remove(ctx, id(n4)))
		waitStopped(t, n4)
		if b, err := os.ReadFile(keyring); err != nil || bytes.Contains(b, []byte("key")) {
			t.Errorf("the keyring of the removed member: %s, %v", b, err)
		}

		// The member may crash after it has recorded its removal, and before it clears the file.
		c.Crash("n4")
		c.must(os.WriteFile(keyring, secrets, 0o600))
		if _, err := c.TryStart("n4"); !errors.Is(err, muster.ErrRemoved) {
			t.Fatalf("the start of the removed member: %v", err)
		}
		if b, err := os.ReadFile(keyring); err != nil || bytes.Contains(b, []byte("key")) {
			t.Errorf("the keyring after another start: %d bytes, %v", len(b), err)
		}

		c.ReplaceDir("n4", disk)
		c.Start("n4")
		waitStopped(t, c.Member("n4"))
		if err := c.Member("n4").Err(); !errors.Is(err, muster.ErrRemoved) {
			t.Fatalf("the copy ended with %v", err)
		}

		c.ReplaceDir("n4", disk)
		c.revoke(c.token)
		c.must(c.Leader(ctx).Authority().Rotate(ctx))
		c.must(c.Leader(ctx).Authority().Retire(ctx))
		c.sync()
		c.Start("n4")
		c.awaitWhy("n4", "tls_token", "revoked")
	})
}

func TestRunningClusterMovesToTheToken(t *testing.T) {
	depth.Slow(t)
	for name, before := range map[string]func(*testing.T) func(string, *muster.Config){
		"plain text": func(*testing.T) func(string, *muster.Config) { return nil },
		"files":      func(t *testing.T) func(string, *muster.Config) { return newCertified(t).config },
		"join token": func(*testing.T) func(string, *muster.Config) {
			return func(_ string, cfg *muster.Config) { cfg.JoinToken, cfg.PeerTLS.Auto = "sixteen bytes or more", true }
		},
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			ctx := t.Context()
			c := newTokenCluster(t)
			c.tokens, c.more = map[string]string{"n1": "", "n2": "", "n3": ""}, before(t)
			c.Start()
			c.Ready(ctx)
			restart := func(name, token string) {
				c.tokens[name] = token
				c.Stop(ctx, name)
				c.Start(name)
				c.Ready(ctx)
				propose(t, c.Member(name), "at "+name)
			}
			restart("n1", c.token)
			c.awaitWhy("n1", "token_pending", "n2 runs without a cluster token")
			time.Sleep(2 * time.Second) // until the leader no longer reports the restart
			if reasons := c.Member("n2").Why(); len(reasons) > 0 {
				t.Errorf("a member without the token reports %v", reasons)
			}
			if err := c.Member("n1").Authority().Rotate(ctx); !errors.Is(err, muster.ErrRefused) {
				t.Errorf("rotate during the move: %v", err)
			}
			restart("n1", "") // the move can be given up
			restart("n1", c.token)
			restart("n2", c.token)
			restart("n3", muster.NewToken(0))
			c.awaitWhy("n1", "token_pending", "n3", "another cluster")
			restart("n3", c.token)
			c.Until(ctx, "n1 has the authority", func() bool { return len(c.Member("n1").Authority().Trust().Authorities) > 0 })
			c.sync()

			time.Sleep(3 * time.Second)
			c.takeTraffic()
			propose(t, c.Member("n1"), "a confidential command")
			if bytes.Contains(c.takeTraffic(), []byte("confidential")) {
				t.Error("a connection in plain text is still in use")
			}
			c.tokens["n4"] = ""
			c.Start("n4")
			c.awaitWhy("n1", "tls_token", "it has no cluster token")
			c.Crash("n4")
			c.more = nil // the earlier settings can be dropped, one member at a time
			restart("n2", c.token)
		})
	}
}

// A node that joins during the move refuses nodes without the token from its start. As the leader,
// it must not make the other members do so before all have the token.
func TestNewMemberDoesNotEndTheMoveEarly(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := newTokenCluster(t)
		c.tokens = map[string]string{"n1": "", "n2": "", "n3": ""}
		c.Start()
		c.Ready(ctx)
		for _, name := range []string{"n1", "n2"} {
			c.tokens[name] = c.token
			c.Restart(name)
			c.Ready(ctx)
		}
		c.must(c.Leader(ctx).Transfer(ctx, id(c.Member("n1"))))
		c.Wipe("n2")
		c.Start("n2")
		c.Until(ctx, "the new n2 leads", func() bool { return c.Member("n1").Transfer(within(t, time.Second), id(c.Member("n2"))) == nil })
		time.Sleep(10 * time.Second)
		if trust := c.Member("n1").Authority().Trust(); trust.Exclusive || len(trust.Authorities) > 0 {
			t.Fatal("n1 refuses n3, which has no token yet")
		}
		c.awaitWhy("n2", "token_pending", "n3 runs without a cluster token")
		c.tokens["n3"] = c.token
		c.Restart("n3")
		c.Until(ctx, "n3 has the authority", func() bool { return len(c.Member("n3").Authority().Trust().Authorities) > 0 })
		c.sync()
	})
}

// The first token is revoked after a member has missed a whole rotation, and then the quorum is lost.
func TestMembersWithNothingInCommonMeetWithANewToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startTokenCluster(t)
		c.Crash("n3")
		c.must(c.Leader(ctx).Authority().Rotate(ctx))
		c.must(c.Leader(ctx).Authority().Retire(ctx))
		c.revoke(c.token)
		c.sync()
		c.Crash("n2")
		c.Start("n3")
		c.awaitWhy("n3", "tls_token", "revoked")
		c.token = muster.NewToken(0)
		c.Restart("n1", "n3")
		c.must(c.Leader(ctx).Authority().AddToken(ctx, c.token))
		c.Start("n2")
		c.sync()
	})
}

// The token expires soon after the nodes have started. They then get a new one.
func TestTokenExpiresDuringTheFounding(t *testing.T) {
	depth.Slow(t)
	for early := time.Millisecond; early < 2*time.Second; early *= 10 {
		subtestInVirtualTime(t, early.String(), func(t *testing.T) {
			c := newTokenCluster(t)
			c.token = muster.NewToken(5 * time.Second)
			info, err := muster.ParseToken(c.token)
			c.must(err)
			time.Sleep(time.Until(info.Expires) - early)
			c.Start()
			time.Sleep(10 * time.Second)
			c.token = muster.NewToken(0)
			c.Restart(c.Running()...)
			c.must(c.Leader(t.Context()).Authority().AddToken(within(t, mustertest.Patience), c.token))
			c.sync()
		})
	}
}

func TestMemberWarnsOnceThatItsTokenWasRevoked(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var log bytes.Buffer
		c := newTokenCluster(t)
		c.more = func(name string, cfg *muster.Config) {
			if name == "n1" {
				cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			}
		}
		c.Start()
		c.sync()
		c.revoke(c.token)
		time.Sleep(5 * time.Second)
		c.Crash("n1")
		if n := strings.Count(log.String(), "token is no longer valid"); n != 1 {
			t.Errorf("%d warnings in:\n%s", n, &log)
		}
	})
}

func TestMemberWithAnUnknownToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startTokenCluster(t)
		other := muster.NewToken(0)
		c.tokens["n1"], c.tokens["n4"] = other, other
		c.Restart("n1")
		c.awaitWhy("n1", "token_unknown")
		c.Start("n4")
		time.Sleep(5 * time.Second)
		if !why(c.Member("n4"), "tls_token") || len(c.Member("n1").Status().Members) != 3 {
			t.Fatalf("a token that only one member has admits nodes: %v", c.Member("n4").Why())
		}
		c.must(c.Member("n1").Authority().AddToken(t.Context(), other))
		c.sync()
		if why(c.Member("n1"), "token_unknown") {
			t.Error("the token is still unknown")
		}
	})
}

func TestLostKeyring(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startTokenCluster(t)
		damage := func() {
			c.Crash("n1")
			c.must(os.WriteFile(filepath.Join(c.Dir("n1"), "keyring"), []byte("damaged"), 0o600))
		}
		damage()
		c.Start("n1")
		c.sync()

		damage()
		c.revoke(c.token)
		c.Start("n1")
		c.Until(t.Context(), "n1 asks for a valid token", func() bool { return why(c.Member("n1"), "tls_token", "revoked") })
		c.tokens["n1"] = c.addToken(0)
		c.Restart("n1")
		c.sync()
	})
}

func TestOnlyMemberLosesItsKeyring(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		c.more = func(_ string, cfg *muster.Config) { cfg.Seeds, cfg.Single, cfg.SnapshotLogBytes = nil, true, 4<<10 }
		c.Start("n1")
		c.sync()
		valid := c.addToken(0)
		c.revoke(c.token)
		proposeMany(t, c.Member("n1"), "until a snapshot", 20, 1000)
		time.Sleep(time.Second)
		c.Crash("n1")
		c.must(os.Remove(filepath.Join(c.Dir("n1"), "keyring")))
		c.Start("n1")
		c.awaitWhy("n1", "token_unknown", "keyring")
		admin, err := private.TokenTLS(c.token)
		c.must(err)
		if _, err := handshake(t, private.AuthorityOf(c.Member("n1").Authority()), admin); err == nil || !strings.Contains(err.Error(), "was revoked") {
			t.Errorf("an administrator with the revoked token: %v", err)
		}
		c.token = valid
		c.Restart("n1")
		c.sync()
	})
}

func TestRecoveryWithAToken(t *testing.T) {
	depth.Slow(t)
	subtestInVirtualTime(t, "force-new", func(t *testing.T) {
		c := startTokenCluster(t)
		c.must(c.authority().Rotate(t.Context()))
		before := c.sync()
		c.Crash("n1", "n2", "n3")
		_, err := muster.ForceNew(c.Dir("n2"), muster.ForceNewOptions{})
		c.must(err)
		c.Start("n2", "n1")
		waitStopped(t, c.Member("n1"))
		c.Wipe("n1")
		c.Start("n1")
		if after := c.sync(); !after.Authorities[0].Equal(before.Authorities[0]) {
			t.Error("the authority has changed")
		}
	})
	subtestInVirtualTime(t, "restore", func(t *testing.T) {
		old := startTokenCluster(t)
		propose(t, old.Member("n1"), "before")
		var backup bytes.Buffer
		_, err := old.Member("n1").Backup(t.Context(), &backup)
		old.must(err)
		c := newTokenCluster(t)
		for _, name := range []string{"n1", "n2"} {
			_, err := muster.RestoreFrom(c.Dir(name), muster.RestoreOptions{Name: name}, bytes.NewReader(backup.Bytes()))
			c.must(err)
		}
		c.Start()
		c.sync()
		checkAppliedOnce(t, c.Cluster, "before")
	})
	subtestInVirtualTime(t, "damaged identity", func(t *testing.T) {
		c := startTokenCluster(t)
		c.revoke(c.token)
		c.sync()
		c.Crash("n1")
		c.must(os.WriteFile(filepath.Join(c.Dir("n1"), "identity"), []byte("damaged"), 0o600))
		c.Start("n1")
		c.sync()
	})
}

// handshake connects a client to the credentials of a member's client port, and returns the
// client's verified chain.
func handshake(t *testing.T, a *private.Authority, client *tls.Config) ([]*x509.Certificate, error) {
	near, far := net.Pipe()
	server := tls.Server(far, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, err := a.Keyring.ServerCredentials(hello.ServerName, []string{"db.example", "10.0.0.1"})
		return &tls.Config{
			Certificates: []tls.Certificate{c.Certificate}, ClientCAs: c.Roots, ClientAuth: tls.RequireAndVerifyClientCert,
		}, err
	}})
	far.SetDeadline(time.Now().Add(time.Second)) // a pipe has no buffer, so both sides may block on an alert
	near.SetDeadline(time.Now().Add(time.Second))
	var clientErr error
	var wg sync.WaitGroup
	wg.Go(func() {
		conn := tls.Client(near, client)
		if clientErr = conn.Handshake(); clientErr == nil {
			conn.Read(make([]byte, 1))
		}
	})
	serverErr := server.Handshake()
	far.Close()
	wg.Wait()
	if err := errors.Join(clientErr, serverErr); err != nil {
		return nil, err
	}
	return server.ConnectionState().VerifiedChains[0], nil
}

func TestClientsDuringARotation(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startTokenCluster(t)
		a := private.AuthorityOf(c.Member("n1").Authority())
		newClient := func() *tls.Config {
			public, key, _ := ed25519.GenerateKey(nil)
			chain, err := private.AuthorityOf(c.Member("n2").Authority()).Issue(ctx, public, pki.Terms{User: "alice", TTL: time.Hour})
			c.must(err)
			config := &tls.Config{ServerName: "10.0.0.1", RootCAs: x509.NewCertPool()}
			config.RootCAs.AddCert(c.sync().Authorities[0])
			cert := tls.Certificate{PrivateKey: key}
			for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
				cert.Certificate = append(cert.Certificate, block.Bytes)
			}
			config.Certificates = []tls.Certificate{cert}
			return config
		}
		accepted := func(client *tls.Config, user string) (root *x509.Certificate) {
			t.Helper()
			chain, err := handshake(t, a, client)
			if err != nil || chain[0].Subject.CommonName != user || !a.Trusts(chain[len(chain)-1]) {
				t.Fatalf("%s is not accepted: %v", user, err)
			}
			return chain[len(chain)-1]
		}
		refused := func(client *tls.Config, want string) {
			t.Helper()
			if _, err := handshake(t, a, client); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("got %v, want %q", err, want)
			}
		}
		old := newClient()
		accepted(old, "alice")
		time.Sleep(2 * time.Minute) // the server's certificate is renewed
		c.must(a.Rotate(ctx))
		oldRoot, next := accepted(old, "alice"), newClient()
		accepted(next, "alice")
		if err := a.Retire(ctx); !errors.Is(err, muster.ErrRefused) || !strings.Contains(err.Error(), `"alice"`) {
			t.Fatalf("retire before the renewal: %v", err)
		}
		c.must(a.ForceRetire(ctx))
		accepted(next, "alice")
		refused(old, "unknown authority")
		if a.Trusts(oldRoot) {
			t.Error("the retired authority is still trusted")
		}

		admin, err := private.TokenTLS(c.token)
		c.must(err)
		tokenRoot := accepted(admin, "root")
		c.revoke(c.token)
		c.sync()
		refused(admin, "was revoked")
		if a.Trusts(tokenRoot) {
			t.Error("the revoked token is still trusted")
		}
		stranger, _ := private.TokenTLS(muster.NewToken(0))
		refused(stranger, "another cluster")
	})
}
