package admin_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/mustertest"
)

// fixture is a cluster whose members have handlers, but no client ports.
type fixture struct {
	*mustertest.Cluster
	clients  map[string]*admin.Client
	leader   string
	follower string
}

func withCluster(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		muxes := map[string]*muster.RequestMux{"n1": {}, "n2": {}, "n3": {}}
		f := &fixture{clients: map[string]*admin.Client{}}
		f.Cluster = mustertest.New(t, mustertest.Options{Config: func(name string, c *muster.Config) { c.Answer = muxes[name].Answer }})
		f.Start()
		f.Ready(t.Context())
		for name, mux := range muxes {
			disk := func() admin.DiskUsage { return admin.DiskUsage{Store: int64(name[1])} }
			h := admin.NewHandler(admin.Config{Node: f.Member(name).Node, Disk: disk, RequestType: 'a', Authorize: anyone})
			mux.Handle('a', h.Answer)
			f.clients[name] = clientOf(h)
		}
		time.Sleep(time.Second) // the status shows the followers' progress after a tick
		f.leader = f.Leader(t.Context()).Name
		f.follower = f.Others(f.leader)[0]
		test(t, f)
	})
}

func wantCode(t *testing.T, err error, code string) {
	t.Helper()
	if e, ok := errors.AsType[*admin.Error](err); !ok || e.Code != code || e.Outcome != admin.DidNotHappen {
		t.Errorf("got %#v, want the code %s and no change", err, code)
	}
}

func TestMembersNeedNoClientPorts(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		c := f.clients[f.follower]
		st, err := c.ClusterStatus(t.Context())
		if err != nil || len(st.Members) != 3 || st.LeaderName != f.leader {
			t.Fatalf("%+v, %v", st, err)
		}
		disks, err := c.Disks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, m := range st.Members {
			if m.Err != "" || m.Applied == 0 || m.Match == 0 || disks[i].ID != m.ID || disks[i].Store != int64(m.Name[1]) {
				t.Errorf("%+v with the disk %+v", m, disks[i])
			}
		}
		if plan, err := c.Plan(t.Context(), "fail n1, add east"); err != nil || plan.If == "" || plan.Before.Voters != 3 {
			t.Errorf("plan: %+v, %v", plan, err)
		}
		_, err = c.Plan(t.Context(), "explode")
		wantCode(t, err, "invalid")
	})
}

// A plan changes nothing, so its outcome is never unknown.
func TestSilentLeader(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		c := f.clients[f.follower]
		f.Block(f.follower, f.leader) // the follower still hears its leader
		_, err := c.Plan(t.Context(), "")
		wantCode(t, err, "no_leader")
		st, err := c.ClusterStatus(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range st.Members {
			if silent := strings.HasPrefix(m.Err, "no answer at "+m.PeerAddr); silent != (m.Name == f.leader) {
				t.Errorf("%s: %q", m.Name, m.Err)
			}
			if m.Err == "" && m.Release != muster.Version || m.Err != "" && m.Release != "" {
				t.Errorf("%s has the release %q and the error %q", m.Name, m.Release, m.Err)
			}
		}
	})
}

func TestClientChangesTheCluster(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		ctx, c := t.Context(), f.clients[f.follower]
		if done, err := c.Transfer(ctx, f.follower); err != nil || done.Leader != f.Member(f.follower).Status().Self.ID {
			t.Errorf("transfer: %+v, %v", done, err)
		}
		if _, err := c.SetPolicy(ctx, admin.PolicyEdit{Settings: map[string]string{"dead-after": "2m0s"}}); err != nil {
			t.Error(err)
		}
		if p, err := c.Policy(ctx); err != nil || !strings.HasPrefix(p.Settings["dead-after"], "2m") {
			t.Errorf("policy: %+v, %v", p, err)
		}
		_, err := c.Remove(ctx, "a/b?c", false)
		wantCode(t, err, "no_such_member")
		_, err = c.Remove(ctx, f.leader, false)
		wantCode(t, err, "refused")
		if _, err := c.Remove(ctx, f.leader, true); err != nil {
			t.Error(err)
		}
		if st, err := c.Status(ctx); err != nil || len(st.Members) != 2 {
			t.Errorf("after the removal: %+v, %v", st.Members, err)
		}
	})
}

// Changes must pass the authentication of the client port.
func TestMembersCanOnlyRead(t *testing.T) {
	withCluster(t, func(t *testing.T, f *fixture) {
		leader := f.Member(f.leader).Status().Self.ID
		if _, err := f.Member(f.follower).Ask(t.Context(), leader, []byte("a/v1/leave")); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("got %v, want %v", err, muster.ErrRefused)
		}
	})
}
