package server_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// A member that has received a snapshot lacks the commands in it until the snapshot is installed. The installation
// may wait for the applier or for the disk.
func TestRenewalsWhileSnapshotIsNotInstalled(t *testing.T) {
	depth.Slow(t)
	for _, tt := range []struct {
		name               string
		stall, deletesUser bool
	}{
		{"stalled applier, same users", true, false},
		{"stalled applier, user deleted", true, true},
		{"slow disk, user deleted", false, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runLeaseTest(t, func(h *servertest.Host) { h.Config.Node.SnapshotLogBytes = 16 << 10 }, func(lt *leaseTest) {
				lt.enableAuth()
				lt.grant(1, 60)
				h, leader := lt.Followers()[0], lt.Leader().Conn()
				bob, err := lt.login(leader, "bob")
				lt.must(nil, err)
				time.Sleep(renewalInterval)
				if tt.stall {
					defer lt.stall(h)()
				}
				lt.Net.Partition([]string{h.Name})
				if tt.deletesUser {
					lt.must(pb.NewAuthClient(leader).UserDelete(lt.root, &pb.AuthUserDeleteRequest{Name: "bob"}))
				}
				for range 30 {
					lt.must(pb.NewKVClient(leader).Put(lt.root, &pb.PutRequest{Key: []byte("k"), Value: randomValue(8 << 10)}))
					time.Sleep(renewalInterval)
				}
				lt.Net.Heal()
				if tt.stall {
					time.Sleep(3 * time.Second)
				} else {
					node := h.Server().Node()
					before := node.Glance().Committed
					h.SetSyncDelay(500 * time.Millisecond)
					defer h.SetSyncDelay(0)
					eventually.True(lt.t, "the installation begins", func() bool { return node.Glance().Committed > before })
				}
				conn := h.Conn()
				if !tt.deletesUser {
					lt.keepRenewing(3*time.Second, func() (int64, error) { return renewOnce(bob, conn, 1) })
					return
				}
				stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(bob)
				lt.must(nil, err)
				began := time.Now()
				ttl, err := renewOn(stream, 1)
				if err == nil || tt.stall && status.Code(err) != codes.Unavailable || time.Since(began) > 1100*time.Millisecond {
					lt.t.Errorf("got %d, %v after %v; want a prompt error", ttl, err, time.Since(began))
				}
			})
		})
	}
}

// The log of a stalled member may end with a command that undoes an acknowledged change, and is never committed.
func TestUncommittedCommandDoesNotUndoRemoval(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		lt.grant(1, 60)
		leader := lt.Leader()
		conn := leader.Conn()
		bob, err := lt.login(conn, "bob")
		lt.must(nil, err)
		defer lt.stall(leader)()
		lt.must(pb.NewAuthClient(lt.Followers()[0].Conn()).UserRevokeRole(lt.root,
			&pb.AuthUserRevokeRoleRequest{Name: "bob", Role: "bob"}))
		lt.must(renewOnce(lt.root, conn, 1)) // a quorum has confirmed the leader just now
		lt.Net.Partition([]string{leader.Name, servertest.ClientHost})
		go pb.NewAuthClient(conn).UserGrantRole(lt.root, &pb.AuthUserGrantRoleRequest{User: "bob", Role: "bob"})
		time.Sleep(10 * time.Millisecond)
		if ttl, err := renewOnce(bob, conn, 1); err == nil {
			lt.t.Errorf("bob has renewed the lease: %d", ttl)
		}
	})
}

// Requests other than renewals are checked against the applied users. A stalled member must not use them for a
// caller whom a committed command changes, and must go on serving the other callers.
func TestStalledMemberRefusesRemovedCredentials(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		h, leader := lt.Followers()[0], lt.Leader().Conn()
		conn, auth := h.Conn(), pb.NewAuthClient(leader)
		ann, _ := lt.login(leader, "ann")
		bob, _ := lt.login(leader, "bob")
		time.Sleep(renewalInterval) // so that the follower applies the logins
		resume := lt.stall(h)
		lt.must(auth.RoleRevokePermission(lt.root,
			&pb.AuthRoleRevokePermissionRequest{Role: "bob", Key: []byte("a/"), RangeEnd: []byte("a0")}))
		lt.must(auth.UserChangePassword(lt.root, &pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"}))
		time.Sleep(10 * time.Millisecond)
		if err := readLocally(ann, conn); err != nil {
			lt.t.Errorf("ann, whom nothing has changed: %v", err)
		}
		if readLocally(bob, conn) == nil {
			lt.t.Error("bob has read without the permission")
		}
		ctx, cancel := context.WithTimeout(lt.t.Context(), 100*time.Millisecond)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+h.ClientAddr()+"/v1/abandon-genesis", nil)
		lt.must(nil, err)
		r.SetBasicAuth("root", "root")
		if resp, err := lt.HTTP(nil).Do(r); err == nil {
			if resp.Body.Close(); resp.StatusCode != http.StatusUnauthorized {
				lt.t.Errorf("the old password of root gets %s", resp.Status)
			}
		}
		time.AfterFunc(100*time.Millisecond, resume)
		if _, err := pb.NewAuthClient(conn).AuthDisable(lt.root, &pb.AuthDisableRequest{}); err == nil {
			lt.t.Error("the token of root's old password has disabled authentication")
		}
		time.Sleep(time.Second)
	})
}

func TestStalledMemberWaitsForAGrantedPermission(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		h, leader := lt.Followers()[0], lt.Leader().Conn()
		bob, _ := lt.login(leader, "bob")
		time.Sleep(renewalInterval) // so that the follower applies the login
		resume := lt.stall(h)
		lt.must(pb.NewAuthClient(leader).RoleGrantPermission(lt.root,
			&pb.AuthRoleGrantPermissionRequest{Name: "bob", Perm: &authpb.Permission{Key: []byte("b")}}))
		time.Sleep(10 * time.Millisecond)
		time.AfterFunc(100*time.Millisecond, resume)
		lt.must(pb.NewKVClient(h.Conn()).Range(bob, &pb.RangeRequest{Key: []byte("b"), Serializable: true}))
	})
}

func TestStalledMemberKnowsThatAuthenticationIsEnabled(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		h := lt.Followers()[0]
		defer lt.stall(h)()
		lt.enableAuth()
		synctest.Wait() // the leader may respond before this follower has received the commit index
		if readLocally(lt.t.Context(), h.Conn()) == nil {
			lt.t.Error("a caller without a user has read a key")
		}
		ctx, cancel := context.WithTimeout(lt.t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := pb.NewMaintenanceClient(h.Conn()).Hash(ctx, &pb.HashRequest{}); err == nil {
			lt.t.Error("a caller without a user has acted as root")
		}
	})
}

func readLocally(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a/1"), Serializable: true})
	return err
}

// After RevokeAll, a member asks the cluster about each certificate that it doesn't know yet.
func TestRenewalWithNewCertificateDuringStall(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		lt.must(nil, private.AuthorityOf(lt.Leader().Server().Node().Authority()).RevokeAll(lt.t.Context()))
		_, lt.dial = lt.certificate("root")
		lt.grant(1, 60)
		h := lt.Followers()[0]
		defer lt.stall(h)()
		lt.Net.Partition([]string{h.Name, servertest.ClientHost})
		_, ann := lt.certificate("ann")
		time.AfterFunc(50*time.Millisecond, lt.Net.Heal)
		if ttl, err := renewOnce(lt.t.Context(), ann(h), 1); ttl != 60 {
			lt.t.Errorf("got %d, %v", ttl, err)
		}
	})
}
