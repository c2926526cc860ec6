package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// fakeConn is the local address of a connection, as a listener provides it.
type fakeConn struct {
	net.Addr
	closed atomic.Bool
}

func (c *fakeConn) Abort()                      { c.closed.Store(true) }
func (*fakeConn) AfterClose(func()) func() bool { return nil }

// authDisabled is a server without authentication.
type authDisabled struct{ HTTPUsers }

func (authDisabled) KnowsUsers() bool  { return true }
func (authDisabled) AuthEnabled() bool { return false }

// noneRevoked is a cluster that has revoked no certificate.
type noneRevoked struct{}

func (noneRevoked) Revoked(*x509.Certificate) bool { return false }

func (noneRevoked) CheckRevoked(context.Context, *x509.Certificate) (bool, error) { return false, nil }

// A client that ends its own credentials must learn whether it has succeeded, however slow the member is.
// Other requests don't keep a connection open.
func TestRequestThatEndsItsCredentialsGetsItsResponse(t *testing.T) {
	for path, staysOpen := range map[string]bool{
		"POST /v1/trust/retire": true, "POST /v1/trust/tokens/{id}/revoke": true, "GET /v1/events": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			var distrusted atomic.Bool
			g := &Gate{
				Trusts:      func(*x509.Certificate) bool { return !distrusted.Load() },
				Revocations: noneRevoked{},
				Users:       authDisabled{},
			}
			go g.Run(t.Context())
			conn, handled := new(fakeConn), 0
			r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, conn), http.MethodPost, "/", nil)
			leaf := &x509.Certificate{Subject: pkix.Name{CommonName: "root"}, NotAfter: time.Now().Add(time.Hour)}
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf}}}
			slow := func() {
				if done, err := g.AdmitHTTP(r, route.Of(path)); err == nil {
					defer done()
					handled++
					distrusted.Store(true)
					time.Sleep(5 * time.Second)
				}
			}
			slow()
			time.Sleep(checkInterval)
			if open := !conn.closed.Load(); open != staysOpen {
				t.Errorf("%s: the connection is open after the response: %v", path, open)
			}
			slow()
			time.Sleep(checkInterval)
			if handled != 1 || !conn.closed.Load() {
				t.Errorf("%s: %d requests were handled; the connection is closed: %v", path, handled, conn.closed.Load())
			}
		})
	}
}
