package servecmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server/cli/internal/client"
)

func TestHealthcheckFollowsTheConfiguration(t *testing.T) {
	for name, tt := range map[string]struct {
		args   []string
		err    string
		signer string // if not empty, the port needs client certificates of "ca", and this authority signs its own
	}{
		"allowed hosts":       {args: []string{"--single", "--host-whitelist", "db.example"}},
		"token":               {args: []string{"--single", "--token", muster.NewToken(0)}},
		"self-signed":         {args: []string{"--single", "--auto-tls"}},
		"client certificates": {args: []string{"--single"}, signer: "ca"},
		"metrics address":     {args: []string{"--single", "--listen-metrics", "http://127.0.0.1:2381"}, signer: "other"},
		"no cluster":          {args: []string{"--join-only", "--seeds", "127.0.0.1:1"}, err: "not a member of a cluster yet"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Loopback(t, func(t testing.TB) {
				args := slices.Concat([]string{"serve", "--data-dir", t.TempDir(), "--listen", bubble.FreeAddr(t), "--peer-listen", bubble.FreeAddr(t)}, tt.args)
				if tt.signer != "" {
					authorities := map[string]*testcert.Authority{"ca": testcert.New(t, "ca"), "other": testcert.New(t, "other")}
					own := authorities[tt.signer].Issue("own", -time.Hour, time.Hour)
					args = append(args, "--tls-cert", own.Cert, "--tls-key", own.Key, "--tls-ca", authorities["ca"].File)
				}
				start(t, args[1:]...)
				cfg, err := memberConfig(containerMember{Args: args[1:], Dir: "."})
				if err != nil {
					t.Fatal(err)
				}
				eventually.NoError(t, "the check has the expected result", func() error {
					err := readiness.check(t.Context(), bubble.Network(t), cfg)
					if err == nil && tt.err == "" || err != nil && tt.err != "" && strings.Contains(err.Error(), tt.err) {
						return nil
					}
					return fmt.Errorf("got error %w, want %q", err, tt.err)
				})
				// Docker Swarm lets members find each other only after this check has passed.
				if err := liveness.check(t.Context(), bubble.Network(t), cfg); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestHealthcheckChecksTheMemberThatIsMeant(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		up, down := bubble.FreeAddr(t), bubble.FreeAddr(t)
		start(t, "--single", "--data-dir", t.TempDir(), "--listen", up, "--peer-listen", bubble.FreeAddr(t))
		local := []containerMember{{Args: []string{"--listen", up}, Dir: "."}, {Args: []string{"--listen", down}, Dir: "."}}
		for _, tt := range []struct {
			local           []containerMember
			endpoints, want string
		}{
			{local, up, "<nil>"},
			{nil, up, "<nil>"},
			{local[:1], down + "," + up, "<nil>"},
			{local[:1], down, down},
			{local, "", "several members"},
			{local, up + "," + down, "several members"},
		} {
			var named *client.Client
			if tt.endpoints != "" {
				named = client.New(new(pflag.FlagSet), bubble.Network(t))
				named.Endpoints = strings.Split(tt.endpoints, ",")
			}
			eventually.NoError(t, "the check has the expected result", func() error {
				if got := fmt.Sprint(readiness.checkOne(t.Context(), bubble.Network(t), tt.local, named)); !strings.Contains(got, tt.want) {
					return fmt.Errorf("%+v: got %s", tt, got)
				}
				return nil
			})
		}
	})
}

func TestHealthcheckIgnoresTheEndpointOfItsContainer(t *testing.T) {
	env := map[string]string{"MUSTER_CONTAINER": "true", "MUSTER_ENDPOINT": "service:2379"}
	if namesMember(env, []containerMember{{Env: env}}) {
		t.Error("the variable of the whole container names the member")
	}
	if !namesMember(env, []containerMember{{}}) || !namesMember(env, nil) {
		t.Error("a variable that only the check has is ignored")
	}
}

// A pod creates the file of --token-file only when it has read its Secret.
func TestHealthcheckNeedsNoTokenInAPod(t *testing.T) {
	args := []string{"--statefulset-token", "--token-file", t.TempDir() + "/token", "--listen-metrics", "http://0.0.0.0:2381"}
	if _, err := memberConfig(containerMember{Args: args, Dir: "."}); err == nil {
		t.Error("--statefulset-token was accepted without --statefulset")
	}
	cfg, err := memberConfig(containerMember{Args: append(args, "--statefulset"), Dir: "."})
	if _, addr, secure := healthAddress(cfg); err != nil || addr != "0.0.0.0:2381" || secure {
		t.Errorf("got address %s, TLS %v and error %v; want the metrics address", addr, secure, err)
	}
}
