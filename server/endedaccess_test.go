package server_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// startAlone kills all members, and starts h again.
func (lt *leaseTest) startAlone(h *servertest.Host) {
	for _, other := range lt.Hosts() {
		other.PowerOff(crashfs.None)
	}
	lt.must(nil, h.Start())
	time.Sleep(3 * time.Second)
}

// startAloneBeforeCommit makes a change, and kills a follower that has its entry but has not heard of the commit. It
// then starts that follower alone.
func (lt *leaseTest) startAloneBeforeCommit(change func() error) *servertest.Host {
	h := lt.Followers()[0]
	time.Sleep(time.Second)
	for _, other := range lt.Hosts() {
		if other != h {
			other.SetSyncDelay(50 * time.Millisecond)
		}
	}
	done, last := make(chan error, 1), h.Server().Status().Last
	go func() { done <- change() }()
	time.Sleep(20 * time.Millisecond)
	h.Kill()
	lt.must(nil, <-done)
	lt.startAlone(h)
	if st := h.Server().Status(); st.Committed > last || st.Last <= last {
		lt.t.Fatalf("the change follows index %d, the log ends at %d, and %d is committed", last, st.Last, st.Committed)
	}
	return h
}

func beginSnapshot(ctx context.Context, conn *grpc.ClientConn) (pb.Maintenance_SnapshotClient, error) {
	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, err
}

func TestRevocationCountsOnceItIsInTheLog(t *testing.T) {
	for _, kind := range []string{"certificate", "token"} {
		t.Run(kind, func(t *testing.T) {
			runLeaseTest(t, withToken(), func(lt *leaseTest) {
				a, token := private.AuthorityOf(lt.Leader().Server().Node().Authority()), muster.NewToken(0)
				_, kept := lt.certificate("root")
				earlier, _ := lt.certificate("root")
				lt.must(a.Revoke(lt.t.Context(), earlier)) // the first revocation also requires a feature
				lt.must(nil, a.AddToken(lt.t.Context(), token))
				leaf, ended := lt.certificate("root")
				revoke := func() error { _, err := a.Revoke(lt.t.Context(), leaf); return err }
				if kind == "token" {
					info, _ := muster.ParseToken(token)
					config, _ := private.TokenTLS(token)
					ended = func(h *servertest.Host) *grpc.ClientConn {
						return lt.Dial(h.ClientAddr(), config, grpc.WithAuthority(config.ServerName))
					}
					revoke = func() error { return a.RevokeToken(lt.t.Context(), info.ID) }
				}
				h := lt.startAloneBeforeCommit(revoke)
				if _, err := beginSnapshot(lt.t.Context(), ended(h)); status.Code(err) != codes.Unauthenticated {
					lt.t.Errorf("a snapshot with the revoked %s: %v", kind, err)
				}
				lt.must(beginSnapshot(lt.t.Context(), kept(h)))
			})
		})
	}
}

// Both states together permit no password of root, so the member must remember that the change was applied.
func TestLoneSurvivorAcceptsTheNewPassword(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		lt.must(pb.NewAuthClient(lt.Leader().Conn()).UserChangePassword(lt.root,
			&pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"}))
		time.Sleep(time.Second)
		h := lt.Followers()[0]
		lt.startAlone(h)
		for password, refused := range map[string]bool{"root": true, "new": false} {
			r, _ := http.NewRequest(http.MethodPost, "http://"+h.ClientAddr()+"/v1/recover", strings.NewReader("{}"))
			r.SetBasicAuth("root", password)
			resp, err := lt.HTTP(nil).Do(r)
			lt.must(nil, err)
			if resp.Body.Close(); (resp.StatusCode == http.StatusUnauthorized) != refused {
				lt.t.Errorf("the password %q gets %s", password, resp.Status)
			}
		}
	})
}

// watchKeys opens a watch of the keys below "a/". The channel gets nil for each event, and then the stream's error.
func (lt *leaseTest) watchKeys(ctx context.Context, conn *grpc.ClientConn) <-chan error {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	lt.must(nil, err)
	create := &pb.WatchCreateRequest{Key: []byte("a/"), RangeEnd: []byte("a0")}
	lt.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	if resp, err := stream.Recv(); err != nil || resp.Canceled {
		lt.t.Fatalf("create a watch: %v, %v", resp, err)
	}
	out := make(chan error, 100)
	go func() {
		for {
			resp, err := stream.Recv()
			if err != nil || len(resp.Events) > 0 {
				out <- err
			}
			if err != nil {
				return
			}
		}
	}()
	return out
}

func (lt *leaseTest) wantNext(watch <-chan error, want codes.Code) {
	lt.t.Helper()
	select {
	case err := <-watch:
		if status.Code(err) != want {
			lt.t.Errorf("the watch has returned %v, want %v", err, want)
		}
	case <-time.After(10 * time.Second):
		lt.t.Errorf("the watch has returned nothing, want %v", want)
	}
}

// The watch of bob ends, whether its member applies the change or gets it in a snapshot. That of ann goes on, although
// her login token has expired.
func TestWatchEndsWithItsPermission(t *testing.T) {
	depth.Slow(t)
	changes := map[string]func(*leaseTest, pb.AuthClient){
		"revoke-permission": func(lt *leaseTest, auth pb.AuthClient) {
			lt.must(auth.RoleRevokePermission(lt.root,
				&pb.AuthRoleRevokePermissionRequest{Role: "bob", Key: []byte("a/"), RangeEnd: []byte("a0")}))
		},
		"passwd": func(lt *leaseTest, auth pb.AuthClient) {
			lt.must(auth.UserChangePassword(lt.root, &pb.AuthUserChangePasswordRequest{Name: "bob", Password: "new"}))
		},
		"another user of the same name": func(lt *leaseTest, auth pb.AuthClient) {
			lt.must(auth.UserDelete(lt.root, &pb.AuthUserDeleteRequest{Name: "bob"}))
			lt.must(auth.UserAdd(lt.root, &pb.AuthUserAddRequest{Name: "bob", Password: "bob"}))
			lt.must(auth.UserGrantRole(lt.root, &pb.AuthUserGrantRoleRequest{User: "bob", Role: "bob"}))
		},
	}
	prepare := func(h *servertest.Host) {
		h.Config.Node.SnapshotLogBytes, h.Config.Auth.TokenTTL = 16<<10, 20*time.Second
	}
	for name, change := range changes {
		for via, puts := range map[string]int{"log": 1, "snapshot": 30} {
			t.Run(name+" in the "+via, func(t *testing.T) {
				runLeaseTest(t, prepare, func(lt *leaseTest) {
					lt.enableAuth()
					h, leader := lt.Followers()[0], lt.Leader().Conn()
					annCtx, _ := lt.login(leader, "ann")
					bobCtx, _ := lt.login(leader, "bob")
					ann, bob := lt.watchKeys(annCtx, h.Conn()), lt.watchKeys(bobCtx, h.Conn())
					time.Sleep(21 * time.Second)
					lt.root, _ = lt.login(leader, "root")
					if via == "snapshot" {
						for _, other := range lt.Hosts() {
							lt.Net.Block(other.Name, h.Name)
							lt.Net.Block(h.Name, other.Name)
						}
					}
					change(lt, pb.NewAuthClient(leader))
					for range puts {
						lt.must(pb.NewKVClient(leader).Put(lt.root, &pb.PutRequest{Key: []byte("a/1"), Value: randomValue(8 << 10)}))
						time.Sleep(renewalInterval)
					}
					lt.Net.Heal()
					lt.wantNext(bob, codes.Unavailable)
					lt.wantNext(ann, codes.OK)
				})
			})
		}
	}
}

func TestAuthEnableEndsAnonymousStreams(t *testing.T) {
	runLeaseTest(t, func(h *servertest.Host) { h.Config.Node.SnapshotSendBytesPerSecond = 1 << 10 }, func(lt *leaseTest) {
		conn := lt.Leader().Conn()
		lt.must(pb.NewKVClient(conn).Put(lt.t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}))
		watch := lt.watchKeys(lt.t.Context(), conn)
		snapshot, err := beginSnapshot(lt.t.Context(), conn)
		lt.must(nil, err)
		lt.enableAuth()
		lt.wantNext(watch, codes.Unavailable) // although it has no event
		for err == nil {
			_, err = snapshot.Recv()
		}
		if status.Code(err) != codes.Unavailable {
			lt.t.Errorf("the snapshot has ended with %v", err)
		}
	})
}

// A certificate identifies nobody until authentication is enabled.
func TestWatchWithCertificateOutlastsAuthEnable(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		_, ann := lt.certificate("ann")
		watch := lt.watchKeys(lt.t.Context(), ann(lt.Followers()[0]))
		lt.enableAuth()
		time.Sleep(2 * time.Second)
		lt.grant(1, 60)
		lt.wantNext(watch, codes.OK)
	})
}
