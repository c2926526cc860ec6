package backups_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestReadContinuesAfterTheUploaderHasStopped(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		c.set(c.settings())
		uploader := c.index(c.awaitOK().Member)
		c.stop(uploader)
		remote := c.client().Target(patience)
		r, err := remote.Open(t.Context(), "muster-backup.txt", 0)
		c.check(err)
		if b, err := io.ReadAll(r); err != nil || len(b) == 0 {
			t.Errorf("read %q, %v", b, err)
		}
	})
}

func TestReadIsRepeatedUnlessItIsRefused(t *testing.T) {
	for code, repeated := range map[string]bool{
		admin.CodeUnknownOutcome: true, admin.CodeFailed: true, admin.CodeRefused: false, admin.CodePermissionDenied: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			do := func(*http.Request) (*http.Response, error) {
				requests++
				w := httptest.NewRecorder()
				w.WriteHeader(http.StatusBadGateway)
				w.Body.WriteString(`{"code": "` + code + `", "outcome": "unknown"}`)
				return w.Result(), nil
			}
			_, err := backups.Client{Admin: &admin.Client{Addr: "127.0.0.1:1", Do: do}}.List(t.Context(), 500*time.Millisecond)
			e, ok := errors.AsType[*admin.Error](err)
			if !ok || (requests > 1) != repeated || repeated && e.Outcome != admin.DidNotHappen {
				t.Errorf("%s: %d requests, %#v", code, requests, e)
			}
		})
	}
}

func TestTheTimeoutOfAListingAppliesToEachPage(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		want := c.set(s).LastFull.Name
		b.setFault(func(ctx context.Context, kind, _ string) error {
			if kind == "list" {
				return wait.Sleep(ctx, 25*time.Second) // longer than the server's request timeout
			}
			return nil
		})
		if l, err := c.client().List(t.Context(), 30*time.Second); err != nil || len(l.Fulls) != 1 || l.Fulls[0].Name != want {
			t.Errorf("%+v, %v", l, err)
		}
	})
}
