package virtual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func cutOff(c *servertest.Cluster, h *servertest.Host) {
	for _, o := range c.Hosts() {
		c.Net.Block(h.Name, o.Name)
		c.Net.Block(o.Name, h.Name)
	}
}

// hasKey reports whether a serializable read finds the key.
func hasKey(t *testing.T, h *servertest.Host, key string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	resp, _ := pb.NewKVClient(h.Conn()).Range(ctx, &pb.RangeRequest{Key: []byte(key), Serializable: true})
	return resp.GetCount() > 0
}

func TestWriteWithOneCopyStaysInvisibleUntilAReplacementHasIt(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, lost, _ := foundWithWitness(c, nil)
		needTwoCopies(t, leader)
		putMany(t, leader, "key", 3, 10)
		cutOff(c, lost)
		if err := put(t.Context(), pb.NewKVClient(leader.Conn()), "in flight", 1); err == nil {
			t.Fatal("the put was acknowledged")
		}
		time.Sleep(time.Minute)
		if n, err := count(t, leader, "in flight"); n != 0 || err != nil {
			t.Errorf("a linearizable read returns %d keys and the error %v", n, err)
		}
		if _, err := leader.Get(t.Context(), "/readyz"); err != nil {
			t.Errorf("the leader serves reads, but is not ready: %v", err)
		}
		leader.Stop()
		start(t, leader)
		if time.Sleep(5 * time.Second); hasKey(t, leader, "in flight") {
			t.Error("the key is visible after a restart")
		}

		lost.Rejoin()
		c.Net.Heal()
		start(t, lost)
		c.WaitReady(lost)
		putMany(t, lost, "later", 1, 10)
		if !hasKey(t, lost, "in flight") {
			t.Error("the replacement lacks the key")
		}
	})
}

// The leader can't confirm a read, which the check of root's password usually needs.
func TestRootLowersMinCopiesWhileReadsWait(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, lost, _ := foundWithWitness(c, nil)
		ctx, auth := t.Context(), pb.NewAuthClient(leader.Conn())
		needTwoCopies(t, leader)
		_, add := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"})
		_, grant := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, enable := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		check(t, errors.Join(add, grant, enable))
		cutOff(c, lost)
		if err := put(ctx, pb.NewKVClient(leader.Conn()), "in flight", 1); err == nil {
			t.Fatal("the put was acknowledged")
		}
		leader.Kill()
		start(t, leader)
		time.Sleep(5 * time.Second)

		client, edit := leader.Admin(), admin.PolicyEdit{Settings: map[string]string{"min-copies": "1"}}
		if _, err := client.SetPolicy(ctx, edit); err == nil {
			t.Error("the policy was changed without a password")
		}
		client.User, client.Password = "root", "root"
		_, err := client.SetPolicy(ctx, edit)
		check(t, err)
		c.WaitReady(leader)
	})
}

// An approval lets a node read all data. The write that blocks the log may be an acknowledged change of root's password.
func TestApprovalOnABlockedLogChecksTheUsersInTheLog(t *testing.T) {
	for _, changesPassword := range []bool{false, true} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			leader, lost, _ := foundWithWitness(c, nil)
			ctx, auth := t.Context(), pb.NewAuthClient(leader.Conn())
			needTwoCopies(t, leader)
			_, add := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"})
			_, grant := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
			_, enable := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
			login, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})
			check(t, errors.Join(add, grant, enable, err))
			asRoot := metadata.AppendToOutgoingContext(ctx, "token", login.Token)
			if cutOff(c, lost); changesPassword {
				_, err = auth.UserChangePassword(asRoot, &pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"})
			} else {
				err = put(asRoot, pb.NewKVClient(leader.Conn()), "in flight", 1)
			}
			if err == nil {
				t.Fatal("the write was acknowledged")
			}
			leader.Kill()
			start(t, leader)
			time.Sleep(5 * time.Second)

			client := leader.Admin()
			if _, err := client.Approve(ctx, "new:2380"); err == nil {
				t.Error("a node was approved without a password")
			}
			client.User, client.Password = "root", "root"
			done, err := client.Approve(ctx, "new:2380")
			if (err != nil) != changesPassword || err == nil && done.Warning == "" {
				t.Errorf("with a change of the password in the log: %v; the response is %+v, %v", changesPassword, done, err)
			}
		})
	}
}

// While writes are refused, only one member knows a new login token. etcd's client may open its stream on another
// member, and gives a watch up for good if it is refused there.
func TestLocalLoginTokenCancelsNoWatch(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		ctx, auth := t.Context(), pb.NewAuthClient(hosts[0].Conn())
		_, policy := hosts[0].Admin().SetPolicy(ctx, admin.PolicyEdit{Settings: map[string]string{"min-copies": "3"}})
		_, add := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"})
		_, grant := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, enable := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		check(t, errors.Join(policy, add, grant, enable))
		time.Sleep(time.Second)
		hosts[2].Kill()
		time.Sleep(10 * time.Second)
		login, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})
		check(t, err)
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token, rpctypes.MetadataClientAPIVersionKey, "3.6")
		watch := func() (*pb.WatchResponse, error) {
			stream, err := pb.NewWatchClient(hosts[1].Conn()).Watch(ctx)
			check(t, err)
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}
			check(t, stream.Send(&pb.WatchRequest{RequestUnion: create}))
			return stream.Recv()
		}
		if r, err := watch(); status.Code(err) != codes.Unavailable {
			t.Errorf("got %v and the error %v, want Unavailable", r, err)
		}
		time.Sleep(10 * time.Minute) // a client with a fixed token must not retry for ever
		if r, err := watch(); !r.GetCanceled() {
			t.Errorf("with an old token: got %v and the error %v", r, err)
		}
	})
}

func TestEitherMemberLeadsAfterAShutdownWithBackupsAndLeases(t *testing.T) {
	depth.Slow(t)
	orders := [][]int{{0, 1, 2}, {1, 0, 2}, {0, 2, 1}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}
	for _, order := range orders[:max(2, depth.Share(len(orders)))] {
		for _, gap := range []time.Duration{0, 50 * time.Millisecond, 330 * time.Second} {
			t.Run(fmt.Sprint(order, " ", gap, " apart"), func(t *testing.T) {
				servertest.Run(t, func(t *testing.T, c *servertest.Cluster) { shutDownAndStart(t, c, order, gap) })
			})
		}
	}
}

// shutDownAndStart starts the witness with the member that has stopped first.
func shutDownAndStart(t *testing.T, c *servertest.Cluster, order []int, gap time.Duration) {
	a, b, w := foundWithWitness(c, func(h *servertest.Host) {
		if h.Name != "n3" {
			h.Config.Backup = server.Backup{To: servertest.SharedDir + "/backups", Every: 2 * time.Minute, MaxLoss: 2 * time.Second}
			h.Config.AutoCompaction.Period = time.Minute
		}
	})
	_, err := pb.NewLeaseClient(a.Conn()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 3600})
	check(t, err)
	time.Sleep(5300 * time.Millisecond)
	putMany(t, a, "key", 2, 10)
	var stopping sync.WaitGroup
	for _, i := range order {
		stopping.Go([]*servertest.Host{a, b, w}[i].Stop)
		time.Sleep(gap)
	}
	stopping.Wait()
	h := a
	if slices.Index(order, 1) < slices.Index(order, 0) {
		h = b
	}
	start(t, h, w)
	time.Sleep(5 * time.Second)
	if n, err := count(t, h, "key"); n != 2 {
		t.Errorf("%s has %d keys; error: %v; it says: %v", h.Name, n, err, h.Server().Why())
	}
}

func TestBackupsResumeAtTheNextWrite(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, uploader, _ := foundWithWitness(c, func(h *servertest.Host) {
			if h.Name != "n3" {
				h.Config.Backup = server.Backup{To: servertest.SharedDir + "/backups", MaxLoss: 2 * time.Second}
			}
		})
		time.Sleep(5 * time.Second)
		uploader.Stop()
		time.Sleep(time.Minute)
		putMany(t, leader, "key", 1, 10)
		time.Sleep(2 * time.Second)
		st, err := admin.Get[backups.Status](t.Context(), leader.Admin(), "/v1/backup")
		if err != nil || st.PendingBytes > 0 || !st.OK {
			t.Errorf("the backups have the status %+v; error: %v", st, err)
		}
	})
}

// With a witness, a new leader delays the command that takes the leases over until a lease expires.
func TestLeaseExpiresUnderANewLeaderWithTheWitness(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, survivor, _ := foundWithWitness(c, nil)
		_, err := pb.NewLeaseClient(leader.Conn()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 1, TTL: 10})
		check(t, err)
		_, err = pb.NewKVClient(leader.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("lock"), Lease: 1})
		check(t, err)
		leader.Stop()
		for _, want := range []bool{true, false} {
			if time.Sleep(7 * time.Second); hasKey(t, survivor, "lock") != want {
				t.Errorf("the key should exist: %v", want)
			}
		}
	})
}

func TestSecondCopyCatchesUpBehindASlowLink(t *testing.T) {
	depth.Slow(t)
	for name, logBytes := range map[string]int64{"from the log": 0, "from a snapshot": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) { catchUpSlowly(t, c, logBytes) })
		})
	}
}

func catchUpSlowly(t *testing.T, c *servertest.Cluster, logBytes int64) {
	leader, slow, _ := foundWithWitness(c, func(h *servertest.Host) {
		h.Config.Node.SnapshotLogBytes = logBytes
		h.SetSyncDelay(25 * time.Millisecond)
	})
	slow.SetBandwidth(1500 << 10)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var written, failed atomic.Int64
	defer writers.Wait()
	defer stop()
	for i := range 8 {
		kv := pb.NewKVClient(leader.Conn())
		writers.Go(func() {
			for ctx.Err() == nil {
				// A put may wait three seconds for the member's next acknowledgement. This is etcdctl's timeout.
				if putWithin(ctx, 5*time.Second, kv, fmt.Sprint("key", i), 32<<10) == nil {
					written.Add(1)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	rate := func() int64 { before := written.Load(); time.Sleep(time.Second); return written.Load() - before }
	together := rate()
	slow.Kill()
	time.Sleep(500 * time.Millisecond)
	if alone := rate(); alone < 2*together {
		t.Errorf("%d puts per second while the member is down, after %d", alone, together)
	}
	began, before := time.Now(), written.Load()
	start(t, slow)
	for leader.Server().Status().Degraded != nil {
		if rate(); time.Since(began) > 90*time.Second {
			t.Fatalf("the member has not caught up: %v", leader.Server().Why())
		}
	}
	t.Logf("it has caught up after %v and %d more puts; %d have failed", time.Since(began), written.Load()-before, failed.Load())
	if failed.Load() > 0 {
		t.Errorf("%d puts have failed", failed.Load())
	}
}
