package server

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestClientPortAmongTheSeedsIsNamed(t *testing.T) {
	t.Parallel()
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
	for name, cfg := range map[string]muster.Config{
		"plain": {},
		"TLS":   {PeerTLS: muster.PeerTLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File}},
		"token": {Token: muster.NewToken(time.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			log := &logged{}
			cfg.Name, cfg.DataDir, cfg.PeerListen, cfg.JoinOnly = "n2", t.TempDir(), "127.0.0.1:0", true
			cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
			for addr := range says {
				cfg.Seeds = append(cfg.Seeds, addr)
			}
			s, err := Start(t.Context(), Config{Listen: "127.0.0.1:0", Node: cfg})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			for addr, want := range says {
				names := func(r event.Reason) bool { return strings.Contains(r.Text, addr) && strings.Contains(r.Text, want) }
				for began := time.Now(); !slices.ContainsFunc(s.Why(), names); time.Sleep(20 * time.Millisecond) {
					if time.Since(began) > 3*patience { // a check of a port that times out is repeated after 30 s
						t.Fatalf("no reason says %q about %s: %+v", want, addr, s.Why())
					}
				}
				log.until(t, `seed is wrong" node=n2 addr=`+addr)
			}
		})
	}
}
