package server

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestClientPortAmongTheSeedsIsNamed(t *testing.T) {
	t.Parallel()
	for _, peers := range []string{"plain", "TLS", "token"} {
		t.Run(peers, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				ca := testcert.New(t, "ca")
				own := ca.Issue("server", -time.Hour, time.Hour)
				says := map[string]string{}
				for _, port := range []struct {
					tls  TLS
					want string
				}{
					{TLS{}, "it is a client port"},
					{TLS{CertFile: own.Cert, KeyFile: own.Key}, "it is a client port"},
					{TLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File, ClientAuth: true}, "like a client port"},
				} {
					s, _ := single(t, func(c *Config) { c.TLS = port.tls })
					says[strings.TrimPrefix(s.ClientAddr(), "https://")] = port.want
				}
				cfg := map[string]muster.Config{
					"TLS":   {PeerTLS: muster.PeerTLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File}},
					"token": {Token: muster.NewToken(time.Hour)},
				}[peers]
				log := &logged{}
				cfg.Name, cfg.DataDir, cfg.PeerListen, cfg.JoinOnly = "n2", t.TempDir(), "127.0.0.1:0", true
				cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
				for addr := range says {
					cfg.Seeds = append(cfg.Seeds, addr)
				}
				s, err := startOn(t, Config{Listen: "127.0.0.1:0", Node: cfg})
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				for addr, want := range says {
					names := func(r event.Reason) bool { return strings.Contains(r.Text, addr) && strings.Contains(r.Text, want) }
					eventually.NoError(t, fmt.Sprintf("a reason says %q about %s", want, addr), func() error {
						if why := s.Why(); !slices.ContainsFunc(why, names) {
							return fmt.Errorf("the reasons are %+v", why)
						}
						return nil
					})
					log.want(t, `seed is wrong" node=n2 addr=`+addr)
				}
			})
		})
	}
}
