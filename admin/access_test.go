package admin_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/admin"
)

func anyone(*http.Request) bool { return true }

// change and download are the two kinds of requests that need a permission.
func change(ctx context.Context, c *admin.Client) error {
	_, err := c.Approve(ctx, "n9:2380")
	return err
}

func download(ctx context.Context, c *admin.Client) error {
	return c.Snapshot(ctx, 0, func(r io.Reader) error {
		_, err := io.Copy(io.Discard, r)
		return err
	})
}

// A program that adds the handlers to its public port must not give strangers its state or its cluster.
func TestByDefaultOnlyThisMachineChangesAndDownloads(t *testing.T) {
	loopback := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8080}
	synctest.Test(t, func(t *testing.T) {
		c, routes := attached(t, nil)
		r, node := routes["n1"], c.Member("n1").Node
		r.Authorize = nil
		for _, tt := range []struct {
			at           net.Addr
			host, header string
			admitted     bool
		}{
			{loopback, "127.0.0.1:8080", "", true},
			{loopback, "localhost", "", true},
			{&net.TCPAddr{IP: net.IPv6loopback}, "[::1]:8080", "", true},
			{&net.UnixAddr{Net: "unix", Name: "socket"}, "program", "", true},
			{&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, "localhost", "", false},
			{loopback, "rebound.example:8080", "", false},
			{loopback, "localhost", "X-Forwarded-For", false},
			{&net.UnixAddr{Net: "unix", Name: "socket"}, "localhost", "Forwarded", false},
			{nil, "localhost", "", false},
		} {
			via := func(h http.Handler) *admin.Client {
				return clientOf(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
					if req.Host = tt.host; tt.header != "" {
						req.Header.Set(tt.header, "192.0.2.2")
					}
					h.ServeHTTP(w, req.WithContext(context.WithValue(req.Context(), http.LocalAddrContextKey, tt.at)))
				}))
			}
			for _, err := range []error{
				change(t.Context(), via(r.ReadWrite(node))),
				change(t.Context(), via(admin.NewHandler(admin.Config{Node: node}))),
				download(t.Context(), via(r.Snapshot(node))),
			} {
				if !tt.admitted {
					wantCode(t, err, admin.CodePermissionDenied)
				} else if err != nil {
					t.Errorf("%+v: %v", tt, err)
				}
			}
			if _, err := via(r.ReadWrite(node)).ClusterStatus(t.Context()); err != nil {
				t.Errorf("%+v: the status needs no permission, but got %v", tt, err)
			}
		}
	})
}

func TestAuthorizeGetsTheClientsPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, routes := attached(t, nil)
		r, node := routes["n1"], c.Member("n1").Node
		r.Authorize = func(req *http.Request) bool {
			_, password, _ := req.BasicAuth()
			return password == "right"
		}
		for _, password := range []string{"wrong", "right"} {
			changes, downloads := clientOf(r.ReadWrite(node)), clientOf(r.Snapshot(node))
			changes.User, changes.Password = "root", password
			downloads.User, downloads.Password = "root", password
			for _, err := range []error{change(t.Context(), changes), download(t.Context(), downloads)} {
				if password == "wrong" {
					wantCode(t, err, admin.CodeUnauthenticated)
				} else if err != nil {
					t.Error(err)
				}
			}
		}
	})
}
