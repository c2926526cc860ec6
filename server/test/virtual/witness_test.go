package virtual

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// foundWithWitness starts two members with data and a witness. prepare may be nil.
func foundWithWitness(c *servertest.Cluster, prepare func(*servertest.Host)) (leader, follower, witness *servertest.Host) {
	hosts := c.Found(3, func(h *servertest.Host) {
		if h.Name == "n3" {
			h.Config.Node.Role = cluster.Witness
		}
		if prepare != nil {
			prepare(h)
		}
	})
	if c.Leader() == hosts[0] {
		return hosts[0], hosts[1], hosts[2]
	}
	return hosts[1], hosts[0], hosts[2]
}

func needTwoCopies(t *testing.T, h *servertest.Host) {
	t.Helper()
	_, err := h.Admin().SetPolicy(t.Context(), admin.PolicyEdit{Settings: map[string]string{"min-copies": "2"}})
	check(t, err)
}

func TestWitnessServesOnlyStatusHealthAndMetrics(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, _, w := foundWithWitness(c, nil)
		putMany(t, leader, "key", 3, 10)
		ctx := t.Context()
		for _, path := range []string{"/health", "/livez", "/readyz", "/metrics", "/v1/status?cluster=1", "/v1/why?cluster=1", "/v1/plan"} {
			if _, err := w.Get(ctx, path); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
		st, err := pb.NewMaintenanceClient(w.Conn()).Status(ctx, &pb.StatusRequest{})
		if check(t, err); st.DbSize == 0 {
			t.Error("etcdctl would divide by a size of 0")
		}

		// An empty store must not pass for a cluster without keys or users.
		_, err = pb.NewKVClient(w.Conn()).Range(ctx, &pb.RangeRequest{Key: []byte("key0"), Serializable: true})
		if status.Code(err) != codes.Unavailable {
			t.Errorf("a serializable read: %v", err)
		}
		_, removal := w.Admin().Remove(ctx, leader.Name, true)
		_, backups := admin.Get[any](ctx, w.Admin(), "/v1/backup")
		for _, err := range []error{removal, backups} {
			if e, ok := errors.AsType[*admin.Error](err); !ok || e.Code != admin.CodeWitness {
				t.Errorf("got %v, want the code %s", err, admin.CodeWitness)
			}
		}
		_, err = w.Server().Node().Ask(ctx, leader.Server().Status().Self.ID, []byte{service.TopRequest})
		if err == nil {
			t.Error("the leader tells the witness its heaviest keys")
		}

		list, err := pb.NewClusterClient(leader.Conn()).MemberList(ctx, &pb.MemberListRequest{})
		check(t, err)
		i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == w.Name })
		if m := list.Members[i]; len(m.ClientURLs) > 0 || m.IsLearner {
			t.Errorf("the member list has %v", m)
		}
	})
}

func TestWitnessWithATokenAdmitsNoStranger(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		token := muster.NewToken(0)
		_, _, w := foundWithWitness(c, func(h *servertest.Host) { h.Config.Node.Token = token })
		root, err := private.TokenTLS(token)
		check(t, err)
		stranger := root.Clone()
		stranger.Certificates, stranger.GetClientCertificate = nil, nil
		for client, admitted := range map[*http.Client]bool{c.HTTP(root): true, c.HTTP(stranger): false} {
			if _, err := servertest.Get(t.Context(), client, "https://"+w.ClientAddr()+"/v1/status"); (err == nil) != admitted {
				t.Errorf("the client should be admitted: %v; got %v", admitted, err)
			}
		}
	})
}

func TestDegradedClusterSaysSo(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, follower, w := foundWithWitness(c, nil)
		ctx, kv := t.Context(), pb.NewKVClient(leader.Conn())
		lost := follower.Server().Status().Self.ID
		follower.Kill()
		check(t, put(ctx, kv, "one copy", 1))
		time.Sleep(time.Second)
		if d := w.Server().ClusterStatus(ctx).Degraded; d == nil || d.Copies != 1 || !d.Lacks(lost) {
			t.Errorf("the status has %+v", d)
		}
		if metrics, err := leader.Get(ctx, "/metrics"); !strings.Contains(metrics, `muster_why{code="degraded"} 1`) {
			t.Errorf("no metric for the alert; error: %v", err)
		}

		needTwoCopies(t, leader)
		if err := put(ctx, kv, "refused", 1); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "min-copies") {
			t.Errorf("a put with min-copies=2: %v", err)
		}
		time.Sleep(time.Second)
		_, health := leader.Get(ctx, "/health")
		if _, ready := leader.Get(ctx, "/readyz"); health == nil || ready != nil {
			t.Errorf("/health: %v; /readyz: %v", health, ready)
		}

		start(t, follower)
		c.WaitReady(follower)
		check(t, put(ctx, pb.NewKVClient(follower.Conn()), "two copies", 1))
		if n, err := count(t, follower, "refused"); n != 0 || err != nil {
			t.Errorf("the refused put has written %d keys; error: %v", n, err)
		}
	})
}

func TestUsersLogInWhileWritesAreRefused(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, follower, _ := foundWithWitness(c, nil)
		ctx, auth := t.Context(), pb.NewAuthClient(leader.Conn())
		needTwoCopies(t, leader)
		_, add := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"})
		_, grant := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, enable := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		check(t, errors.Join(add, grant, enable))
		follower.Kill()
		time.Sleep(time.Second)
		login, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})
		check(t, err)
		asRoot := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
		_, err = auth.UserList(asRoot, &pb.AuthUserListRequest{})
		check(t, err)

		start(t, follower)
		c.WaitReady(follower)
		_, err = auth.UserChangePassword(asRoot, &pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"})
		check(t, err)
		if _, err = auth.UserList(asRoot, &pb.AuthUserListRequest{}); !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
			t.Errorf("with the login token after a change of the password: %v", err)
		}
	})
}

func TestWitnessDoesNotGrowWithTheData(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		syncs := 0
		leader, _, w := foundWithWitness(c, func(h *servertest.Host) {
			if h.Name == "n3" {
				h.OnLogSync = func([]byte) { syncs++ }
			}
		})
		before, _ := w.Disk().Used()
		putMany(t, leader, "key", 500, 20<<10)
		eventually.NoError(t, "the witness has caught up", func() error {
			if got, want := w.Server().Status().Applied, leader.Server().Status().Applied; got < want {
				return fmt.Errorf("it has applied %d of %d", got, want)
			}
			return nil
		})
		var received uint64
		for _, peer := range w.Server().Node().Traffic() {
			received += peer.Received
		}
		after, _ := w.Disk().Used()
		if w.Kill(); after-before > 100<<10 || received > 100<<10 || syncs > 10 {
			t.Errorf("for 10 MB, the witness has received %d bytes, stored %d and synced %d times", received, after-before, syncs)
		}
	})
}

// The new leader's log has the entry that sets min-copies=2, but the new leader has not applied that entry when it is
// elected. The log also has a put that the old leader never synced. That put must not be acknowledged.
func TestMinCopiesHoldsForAWriteInFlightAtTheElection(t *testing.T) {
	for _, sentTo := range []string{"the survivor", "a read replica"} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			leader, survivor, _ := foundWithWitness(c, nil)
			ctx, receiver := t.Context(), survivor
			if sentTo == "a read replica" {
				receiver = c.Add()
				receiver.Config.Node.Role = cluster.ReadReplica
				start(t, receiver)
				c.WaitReady(receiver)
			}
			time.Sleep(2 * time.Second)
			survivor.SetApplyDelay(2 * time.Second)
			check(t, put(ctx, pb.NewKVClient(leader.Conn()), "slow", 1))
			time.Sleep(300 * time.Millisecond)
			needTwoCopies(t, leader)

			leader.SetSyncDelay(time.Second)
			time.AfterFunc(100*time.Millisecond, func() { leader.PowerOff(crashfs.None) })
			if _, err := pb.NewKVClient(receiver.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("one copy")}); err == nil {
				t.Errorf("%s has acknowledged the put", sentTo)
			}
		})
	}
}

// A new leader commits a command before it begins to count the time of leases. If min-copies refuses that command, the
// leader must still renew leases and report their TTLs.
func TestLeasesAreServedByANewLeaderWhileWritesAreRefused(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, survivor, _ := foundWithWitness(c, nil)
		ctx, leases := t.Context(), pb.NewLeaseClient(survivor.Conn())
		needTwoCopies(t, leader)
		_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 10})
		check(t, err)
		leader.Kill()
		time.Sleep(time.Minute)

		for id, want := range map[int64]int64{1: 10, 2: -1} {
			if resp, err := leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id}); err != nil || resp.GetTTL() != want {
				t.Errorf("lease %d has %d s left, want %d; error: %v", id, resp.GetTTL(), want, err)
			}
		}
		renewals, err := leases.LeaseKeepAlive(ctx)
		check(t, err)
		check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		if resp, err := renewals.Recv(); err != nil || resp.GetTTL() != 10 {
			t.Errorf("the renewal returns %v, %v", resp, err)
		}
	})
}
