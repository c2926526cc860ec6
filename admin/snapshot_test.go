package admin_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestOnlySnapshotServesTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, routes := attached(t, nil)
		r, node := routes["n1"], c.Member("n1").Node
		restore := func(file io.Reader) error {
			_, err := muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{Name: "a"}, file)
			return err
		}
		if err := clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore); err != nil {
			t.Error(err)
		}
		for _, h := range []http.Handler{r.ReadOnly(node), r.ReadWrite(node)} {
			if err := clientOf(h).Snapshot(t.Context(), 0, restore); err == nil || !strings.Contains(err.Error(), "404") {
				t.Errorf("got %v, want an unknown route", err)
			}
		}
		c.Crash("n2", "n3")
		wantCode(t, clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore), admin.CodeNoLeader)
		c.Crash("n1")
		wantCode(t, clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore), admin.CodeStopped)
	})
}

// A client such as curl doesn't verify the file, so HTTP itself must report an incomplete one.
func TestSnapshotOutlastsWriteTimeoutAndIsAbortedAfterAnError(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		c, routes := attached(t, nil)
		for range 8 { // more than the buffers of the connection hold
			if _, err := c.Member("n1").Propose(t.Context(), bytes.Repeat([]byte("x"), 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
		l := bubble.Listen(t)
		web := &http.Server{Handler: routes["n1"].Snapshot(c.Member("n1").Node), WriteTimeout: time.Second}
		go web.Serve(l)
		defer web.Close()
		transport := &http.Transport{DisableKeepAlives: true, DialContext: address.Dialer(bubble.Network(t))}
		client := &admin.Client{Addr: l.Addr().String(), Do: transport.RoundTrip}
		for _, crash := range []bool{false, true} {
			err := client.Snapshot(t.Context(), 0, func(file io.Reader) error {
				if time.Sleep(time.Minute); crash {
					c.Crash("n1")
					time.Sleep(time.Second)
				}
				_, err := io.Copy(io.Discard, file)
				return err
			})
			if (err != nil) != crash {
				t.Errorf("crash: %t, error: %v", crash, err)
			}
		}
	})
}
