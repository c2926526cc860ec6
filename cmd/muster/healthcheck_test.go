package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/container"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestHealthcheckFollowsTheConfiguration(t *testing.T) {
	ca := testcert.New(t, "ca")
	own, foreign := ca.Issue("own", -time.Hour, time.Hour), testcert.New(t, "other").Issue("own", -time.Hour, time.Hour)
	mutualTLS := func(p testcert.Pair) []string {
		return []string{"--single", "--tls-cert", p.Cert, "--tls-key", p.Key, "--tls-ca", ca.File, "--tls-client-auth"}
	}
	for name, tt := range map[string]struct {
		args []string
		err  string
	}{
		"allowed hosts":       {args: []string{"--single", "--host-whitelist", "db.example"}},
		"token":               {args: []string{"--single", "--token", muster.NewToken(0)}},
		"self-signed":         {args: []string{"--single", "--auto-tls"}},
		"client certificates": {args: mutualTLS(own)},
		"metrics address":     {args: append(mutualTLS(foreign), "--listen-metrics", "http://"+nobody(t))},
		"no cluster":          {args: []string{"--join-only", "--seeds", nobody(t)}, err: "not a member of a cluster yet"},
	} {
		t.Run(name, func(t *testing.T) {
			args := slices.Concat([]string{"serve", "--data-dir", t.TempDir(), "--listen", nobody(t), "--peer-listen", nobody(t)}, tt.args)
			start(t, args...)
			cfg, err := memberConfig(container.Member{Args: args[1:], Dir: "."})
			if err != nil {
				t.Fatal(err)
			}
			for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
				err = readiness.check(t.Context(), cfg)
				if err == nil && tt.err == "" || err != nil && tt.err != "" && strings.Contains(err.Error(), tt.err) {
					// Docker Swarm lets members find each other only after this check has passed.
					if err := liveness.check(t.Context(), cfg); err != nil {
						t.Error(err)
					}
					return
				}
			}
			t.Errorf("got error %v, want %q", err, tt.err)
		})
	}
}

// A pod creates the file of --token-file only when it has read its Secret.
func TestHealthcheckNeedsNoTokenInAPod(t *testing.T) {
	args := []string{"--statefulset-token", "--token-file", t.TempDir() + "/token", "--listen-metrics", "http://0.0.0.0:2381"}
	if _, err := memberConfig(container.Member{Args: args, Dir: "."}); err == nil {
		t.Error("--statefulset-token was accepted without --statefulset")
	}
	cfg, err := memberConfig(container.Member{Args: append(args, "--statefulset"), Dir: "."})
	if _, addr, secure := healthAddress(cfg); err != nil || addr != "0.0.0.0:2381" || secure {
		t.Errorf("got address %s, TLS %v and error %v; want the metrics address", addr, secure, err)
	}
}
