package migration

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

func TestClientsMustBeAbleToConnect(t *testing.T) {
	read := func(paths ...string) (text string) {
		for _, path := range paths {
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			text += string(b)
		}
		return text
	}
	ca, other := testcert.New(t, "etcd"), testcert.New(t, "other")
	own, foreign := ca.Issue("server", -time.Hour, time.Hour), other.Issue("server", -time.Hour, time.Hour)
	expired, client := ca.Issue("server", -time.Hour, -time.Minute), ca.Issue("root", -time.Hour, time.Hour)
	both := filepath.Join(t.TempDir(), "both.pem")
	if err := os.WriteFile(both, []byte(read(ca.File, other.File)), 0o600); err != nil {
		t.Fatal(err)
	}
	port := func(pair testcert.Pair, clientCA string, names ...string) *tls.Config {
		p := certs.Port{Files: certs.Files{Cert: pair.Cert, Key: pair.Key, CA: clientCA}, Mutual: clientCA != "", CommonNames: names}
		h, err := p.Load(x509.ExtKeyUsageServerAuth)
		if err != nil {
			t.Fatal(err)
		}
		return h.ServerConfig(tls.VersionTLS12)
	}
	const here = "https://127.0.0.1:2379"
	for name, tt := range map[string]struct {
		etcd, member *tls.Config
		addr, want   string
	}{
		"the same files":              {port(own, ca.File), port(own, ca.File), here, ""},
		"one more authority":          {port(own, ca.File), port(own, both), here, ""},
		"passwords":                   {port(own, ""), port(own, ""), here, ""},
		"a foreign server":            {port(own, ca.File), port(foreign, ca.File), here, "would not accept its certificate"},
		"an expired server":           {port(own, ca.File), port(expired, ca.File), here, "expired"},
		"another address":             {port(own, ca.File), port(own, ca.File), "https://m1.example:2379", "none of its addresses"},
		"a plain address":             {port(own, ca.File), port(own, ca.File), "127.0.0.1:2379", "none of them has TLS"},
		"another authority":           {port(own, ca.File), port(own, other.File), here, "rejects the client certificate"},
		"another name":                {port(own, ca.File), port(own, ca.File, "app"), here, "rejects the client certificate"},
		"one of two authorities":      {port(own, both), port(own, ca.File), here, "lacks one of the 2 authorities"},
		"no authority":                {port(own, ca.File), port(own, ""), here, "ignores client certificates"},
		"passwords, and an authority": {port(own, ""), port(own, ca.File), here, "requires a client certificate"},
	} {
		etcd := httptest.NewUnstartedServer(http.NotFoundHandler())
		etcd.TLS = tt.etcd
		etcd.StartTLS()
		clients, err := learnClientsTLS(t.Context(), migrationstate.Cluster{
			Endpoints:   []string{etcd.URL},
			Credentials: migrationstate.Credentials{CA: read(both), Cert: read(client.Cert), Key: read(client.Key)},
		})
		etcd.Close()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		err = clients.check(tt.member, []string{tt.addr})
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error %v, want %q", name, err, tt.want)
		}
	}
}
