package server

import (
	"crypto/ed25519"
	"net/http"
	"testing"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

// Otherwise anybody could prepare a certificate for root before the users are enabled.
func TestAuthenticationEndsTheCertificatesOfAnonymousCallers(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		plain := "http://" + bubble.FreeAddr(t)
		m := withToken(t, func(c *Config) { c.Listen += "," + plain })
		key, _, _ := ed25519.GenerateKey(nil)
		issue := func(c admin.Client, wantWarning bool) {
			t.Helper()
			issued, err := c.Issue(m.ctx, "root", key, time.Hour)
			if err != nil || (issued.Warning != "") != wantWarning {
				t.Fatalf("%+v, %v", issued, err)
			}
		}
		m.anonymous() // waits for the authority
		do := m.httpClient(nil).Do
		issue(admin.Client{Addr: plain, Do: do}, true)
		// Neither a password that nobody checks nor a wrong proof counts as credentials.
		issue(admin.Client{Addr: plain, User: "root", Password: "guess", Do: func(r *http.Request) (*http.Response, error) {
			r.Header.Set(adminapi.ProofHeader, m.authority.Trust().Tokens[0].ID+".00")
			return do(r)
		}}, true)
		m.enableAuth()
		issue(admin.Client{Addr: plain, User: "root", Password: "secret", Do: do}, false)
		eventually.True(t, "the first certificate is revoked", func() bool { return m.authority.Keyring.Certificates().Certificates[0].Revoked })
		if list := m.authority.Keyring.Certificates().Certificates; !list[1].Revoked || list[2].Revoked || list[2].Origin.By != "user root" {
			t.Errorf("the list: %+v", list)
		}
	})
}

func TestListenerAcceptsLocalAddresses(t *testing.T) {
	for _, tt := range []struct {
		listener, local string
		want            bool
	}{
		{"[::]:2379", "192.0.2.1:2379", true},
		{"0.0.0.0:2379", "192.0.2.1:2479", false},
		{"127.0.0.1:2379", "192.0.2.1:2379", false},
		{"/run/muster.sock", "/run/muster.sock", true},
		{"/run/muster.sock", "192.0.2.1:2379", false},
	} {
		if got := accepts(tt.listener, tt.local); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
