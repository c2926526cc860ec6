package admin_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/mustertest"
)

func clientOf(h http.Handler) *admin.Client {
	return &admin.Client{Addr: "member", Do: func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result(), nil
	}}
}

// attached starts three members. change may edit their configuration before Attach does.
func attached(t testing.TB, change func(*muster.Config)) (*mustertest.Cluster, map[string]*admin.Routes) {
	routes := map[string]*admin.Routes{}
	c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
		if change != nil {
			change(cfg)
		}
		routes[name] = admin.Attach(cfg)
		routes[name].Authorize = anyone
	}})
	c.Start()
	c.Ready(t.Context())
	return c, routes
}

func TestAttachServesStatusEventsAndDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, routes := attached(t, func(cfg *muster.Config) {
			cfg.DiskSpace = func() (free, total int64, err error) { return 70, 100, nil }
		})
		client := clientOf(routes["n1"].ReadOnly(c.Member("n1").Node))
		routes["n2"].ReadOnly(c.Member("n2").Node)
		st, err := client.ClusterStatus(ctx)
		if err != nil || len(st.Members) != 3 {
			t.Fatalf("%+v, %v", st, err)
		}
		disks, err := client.Disks(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for i, m := range st.Members {
			if m.Name == "n3" {
				if !strings.Contains(m.Err, "has no admin handler") {
					t.Errorf("the member without a handler: %+v", m)
				}
			} else if m.Err != "" || m.Applied == 0 || disks[i].Free != 70 || disks[i].Total != 100 {
				t.Errorf("%+v with the disk %+v", m, disks[i])
			}
		}
		synctest.Wait() // until the events are delivered
		events, err := admin.Get[[]struct{ Kind string }](ctx, client, "/v1/events")
		if err != nil || !slices.Contains(events, struct{ Kind string }{"leader_changed"}) {
			t.Errorf("events: %v, %v", events, err)
		}
	})
}

func TestAttachKeepsTheProgramsCallbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events atomic.Int64
		c, routes := attached(t, func(cfg *muster.Config) {
			cfg.OnEvent = func(event.Event) { events.Add(1) }
			if cfg.Name == "n2" {
				cfg.Answer = func(_ context.Context, _ cluster.NodeID, request []byte) ([]byte, error) { return request, nil }
			}
		})
		n1, n2 := c.Member("n1"), c.Member("n2")
		routes["n2"].ReadOnly(n2.Node)
		for _, request := range []string{"", "hello", "\xffhello", "/v1/status"} {
			if got, err := n1.Ask(t.Context(), n2.Glance().Self, []byte(request)); err != nil || string(got) != request {
				t.Errorf("request %q: %q, %v", request, got, err)
			}
		}
		if _, err := n2.Ask(t.Context(), n1.Glance().Self, []byte("hello")); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("a member without Answer: %v", err)
		}
		synctest.Wait() // until the events are delivered
		if events.Load() == 0 {
			t.Error("OnEvent was not called")
		}
	})
}

func TestOnlyReadWriteChangesTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, routes := attached(t, nil)
		m := c.Member(c.Others(c.Leader(ctx).Name)[0])
		readOnly, readWrite := routes[m.Name].ReadOnly(m.Node), routes[m.Name].ReadWrite(m.Node)
		fromOtherSite := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Set("Sec-Fetch-Site", "cross-site")
			readWrite.ServeHTTP(w, r)
		})
		for _, h := range []http.Handler{readOnly, fromOtherSite} {
			_, err := clientOf(h).Transfer(ctx, m.Name)
			wantCode(t, err, admin.CodePermissionDenied)
		}
		if c.Leader(ctx).Name == m.Name {
			t.Fatal("a refused transfer has happened")
		}
		if _, err := clientOf(readWrite).Transfer(ctx, m.Name); err != nil || c.Leader(ctx).Name != m.Name {
			t.Errorf("transfer: %v", err)
		}
	})
}

func TestStoppedNodeShowsNoOutdatedStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, routes := attached(t, nil)
		removed := clientOf(routes["n3"].ReadWrite(c.Member("n3").Node))
		if _, err := removed.Leave(ctx, true); err != nil {
			t.Fatal(err)
		}
		c.Until(ctx, "n3 has stopped", func() bool { return c.Member("n3").Err() != nil })
		_, err := removed.ClusterStatus(ctx)
		wantCode(t, err, admin.CodeRemoved)
		if why, err := removed.Why(ctx); err != nil || len(why.Reasons) != 1 {
			t.Errorf("why: %+v, %v", why, err)
		}

		closed := clientOf(routes["n1"].ReadOnly(c.Member("n1").Node))
		c.Crash("n1")
		_, err = closed.Status(ctx)
		wantCode(t, err, admin.CodeStopped)
		_, err = closed.Why(ctx)
		wantCode(t, err, admin.CodeStopped)
		if events, err := admin.Get[[]any](ctx, closed, "/v1/events"); err != nil || len(events) == 0 {
			t.Errorf("events: %v, %v", events, err)
		}
	})
}

func TestClientPassesAProgramsAuthentication(t *testing.T) {
	client := clientOf(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			http.Error(w, "log in", http.StatusUnauthorized)
			return
		}
		adminapi.WriteJSON(w, http.StatusOK, cluster.Status{Term: 7})
	}))
	_, err := client.Status(t.Context())
	wantCode(t, err, admin.CodeUnauthenticated)
	client.User, client.Password = "operator", "secret"
	if st, err := client.Status(t.Context()); err != nil || st.Term != 7 {
		t.Errorf("%+v, %v", st, err)
	}
}

func TestStalledDiskDoesNotBlockRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := attached(t, nil)
		disk := func() admin.DiskUsage {
			<-t.Context().Done()
			return admin.DiskUsage{}
		}
		client := clientOf(admin.NewHandler(admin.Config{Node: c.Member("n1").Node, Disk: disk}))
		if d, err := admin.Get[admin.DiskUsage](t.Context(), client, "/v1/disk"); err != nil || d.Err == "" {
			t.Errorf("%+v, %v", d, err)
		}
	})
}
