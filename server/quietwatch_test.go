package server_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// clientOf returns etcd's client for a user whose password is its name. It knows only the endpoint of h.
func (lt *leaseTest) clientOf(user string, h *servertest.Host, opts ...grpc.DialOption) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{h.ClientAddr()}, Username: user, Password: user, Logger: zap.NewNop(),
		DialOptions: append(opts, grpc.WithContextDialer(lt.Net.Node(servertest.ClientHost).Dial)),
	})
	lt.must(nil, err)
	lt.t.Cleanup(func() { client.Close() })
	return client
}

// compactOtherKeys writes keys that nobody watches, and compacts all history.
func (lt *leaseTest) compactOtherKeys() {
	kv, revision := pb.NewKVClient(lt.dial(lt.Leader())), int64(0)
	for i := range 5 {
		resp, err := kv.Put(lt.root, &pb.PutRequest{Key: fmt.Append(nil, "other/", i)})
		lt.must(nil, err)
		revision = resp.Header.Revision
	}
	lt.must(kv.Compact(lt.root, &pb.CompactionRequest{Revision: revision}))
	time.Sleep(time.Second)
}

// wantOnlyEvent waits until the client has resumed the watch. It then writes key, and expects that as the next event.
func (lt *leaseTest) wantOnlyEvent(watch clientv3.WatchChan, key string) {
	lt.t.Helper()
	time.Sleep(10 * time.Second)
	conn := lt.dial(lt.Leader())
	if root, err := lt.login(conn, "root"); err == nil {
		lt.root = root
	}
	lt.must(pb.NewKVClient(conn).Put(lt.root, &pb.PutRequest{Key: []byte(key), Value: []byte("last")}))
	for {
		select {
		case resp := <-watch:
			if len(resp.Events) == 1 && string(resp.Events[0].Kv.Value) == "last" {
				return
			}
			if resp.Header == nil || !resp.IsProgressNotify() {
				lt.t.Fatalf("the watch has got %v, %v", resp.Events, resp.Err())
			}
		case <-time.After(10 * time.Second):
			lt.t.Fatal("the watch is silent")
		}
	}
}

func TestQuietWatchResumesAfterItsStreamHasEnded(t *testing.T) {
	auth := func(lt *leaseTest) pb.AuthClient { return pb.NewAuthClient(lt.Leader().Conn()) }
	for name, c := range map[string]struct {
		before    func(*leaseTest)
		end       func(*leaseTest, *servertest.Host)
		anonymous bool
	}{
		"another watch is forbidden": {
			before: func(lt *leaseTest) {
				lt.enableAuth()
				lt.must(lt.clientOf("root", lt.Leader()).RoleGrantPermission(lt.t.Context(), "ann", "gone", "", 0))
			},
			end: func(lt *leaseTest, _ *servertest.Host) {
				lt.must(auth(lt).RoleRevokePermission(lt.root, &pb.AuthRoleRevokePermissionRequest{Role: "ann", Key: []byte("gone")}))
			},
		},
		"authentication is enabled": {end: func(lt *leaseTest, _ *servertest.Host) { lt.enableAuth() }},
		"the member restarts": {end: func(lt *leaseTest, h *servertest.Host) {
			h.Stop()
			lt.must(nil, h.Start())
		}},
		"the member restarts without a quorum": {end: func(lt *leaseTest, h *servertest.Host) {
			h.Stop()
			lt.startAlone(h)
			time.Sleep(20 * time.Second)
			for _, other := range lt.Hosts() {
				if other != h {
					lt.must(nil, other.Start())
				}
			}
		}, anonymous: true},
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				if c.before != nil {
					c.before(lt)
				}
				h := lt.Followers()[0]
				ann := lt.clientOf("ann", h)
				if c.anonymous {
					ann = etcdClientOf(lt.t, lt.Cluster, h)
				}
				kept := ann.Watch(lt.t.Context(), "a/", clientv3.WithPrefix())
				ann.Watch(lt.t.Context(), "gone")
				lt.compactOtherKeys()
				c.end(lt, h)
				lt.wantOnlyEvent(kept, "a/1")
			})
		})
	}
}

// The client logs in again as soon as its stream ends, while the member is still stopping.
func TestWatchOutlastsRestartThatForgetsLoginTokens(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		lt := &leaseTest{Cluster: c, t: t, root: t.Context(), dial: (*servertest.Host).Conn}
		lt.enableAuth()
		h.SetSyncDelay(50 * time.Millisecond) // the login is in flight when the port closes
		watch := lt.clientOf("ann", h).Watch(lt.t.Context(), "a/1")
		lt.compactOtherKeys()
		// An HTTP request that is never completed delays the closing of the gRPC connections.
		slow, err := c.Net.Node(servertest.ClientHost).Dial(t.Context(), h.ClientAddr())
		lt.must(nil, err)
		defer slow.Close()
		fmt.Fprint(slow, "POST /v3/kv/range HTTP/1.1\r\nHost: n1\r\nContent-Length: 2\r\n\r\n{")
		time.Sleep(time.Second)
		h.Stop()
		lt.must(nil, h.Start())
		lt.wantOnlyEvent(watch, "a/1")
	})
}

// The member takes the event from the store before it notices that the stream must end.
func TestEventAfterRevocationIsResumed(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		h, root := lt.Followers()[0], lt.clientOf("root", lt.Leader())
		ann, ctx := lt.clientOf("ann", h), lt.t.Context()
		lt.must(root.RoleGrantPermission(ctx, "ann", "gone", "", 0))
		kept, gone := ann.Watch(ctx, "a/1"), ann.Watch(ctx, "gone")
		lt.compactOtherKeys()
		lt.must(root.RoleAdd(ctx, "unrelated")) // idle streams are not checked again for a while
		time.Sleep(10 * time.Millisecond)
		lt.must(root.RoleRevokePermission(ctx, "ann", "gone", ""))
		lt.must(root.Txn(ctx).Then(clientv3.OpPut("a/1", "last"), clientv3.OpPut("gone", "secret")).Commit())
		if resp := <-gone; resp.Err() == nil || !strings.Contains(resp.Err().Error(), "permission denied") {
			t.Errorf("the forbidden watch has got %+v", resp)
		}
		if resp := <-kept; !resp.IsProgressNotify() {
			t.Errorf("the permitted watch has first got %+v", resp)
		}
		if resp := <-kept; len(resp.Events) != 1 {
			t.Errorf("the permitted watch has got %+v", resp)
		}
	})
}

// The request for the second watch reaches the stream before the stream is checked again.
func TestWatchIsCreatedRightAfterAuthEnable(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		ann := lt.clientOf("ann", lt.Leader())
		first := ann.Watch(lt.t.Context(), "a/1")
		lt.enableAuth()
		second := ann.Watch(lt.t.Context(), "a/2")
		lt.wantOnlyEvent(first, "a/1")
		lt.wantOnlyEvent(second, "a/2")
	})
}

func TestUnchangedPasswordEndsNoStream(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		ctx, _ := lt.login(lt.Leader().Conn(), "ann")
		watch := lt.watchKeys(ctx, lt.Followers()[0].Conn())
		for i, c := range []struct {
			password string
			want     codes.Code
		}{{"ann", codes.OK}, {"ann", codes.OK}, {"new", codes.Unavailable}} {
			lt.must(pb.NewAuthClient(lt.Leader().Conn()).UserChangePassword(lt.root,
				&pb.AuthUserChangePasswordRequest{Name: "ann", Password: c.password}))
			time.Sleep(time.Second)
			lt.grant(int64(i+1), 60)
			lt.wantNext(watch, c.want)
		}
	})
}

// The change ends the login token with which the client has opened its stream.
func TestWatchIsCreatedAfterUnchangedPassword(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		ann, root, ctx := lt.clientOf("ann", lt.Followers()[0]), lt.clientOf("root", lt.Leader()), lt.t.Context()
		ann.Watch(ctx, "a/1")
		lt.must(root.UserChangePassword(ctx, "ann", "ann"))
		time.Sleep(time.Second)
		lt.wantOnlyEvent(ann.Watch(ctx, "a/2"), "a/2")
		if resp := <-ann.Watch(ctx, "b"); !strings.Contains(fmt.Sprint(resp.Err()), "permission denied") {
			lt.t.Errorf("a forbidden watch has got %+v", resp)
		}
	})
}

// Only the end of a login token by an unchanged password is excused. One that was left unused has expired, as in etcd.
func TestExpiredTokenCreatesNoWatch(t *testing.T) {
	depth.NoRace(t)
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		auth := pb.NewAuthClient(lt.Leader().Conn())
		for name, change := range map[string]func(root context.Context) (any, error){
			"a granted role": func(root context.Context) (any, error) {
				lt.must(auth.RoleAdd(root, &pb.AuthRoleAddRequest{Name: "extra"}))
				return auth.UserGrantRole(root, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "extra"})
			},
			"the same password": func(root context.Context) (any, error) {
				return auth.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "ann", Password: "ann"})
			},
		} {
			ctx, _ := lt.login(lt.Leader().Conn(), "ann")
			stream, err := pb.NewWatchClient(lt.Leader().Conn()).Watch(ctx)
			lt.must(nil, err)
			create := func() string {
				r := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a/1")}}
				lt.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: r}))
				resp, err := stream.Recv()
				lt.must(nil, err)
				return resp.CancelReason
			}
			if reason := create(); reason != "" {
				lt.t.Fatalf("the first watch is refused: %s", reason)
			}
			time.Sleep(etcdapi.DefaultTokenTTL + time.Second)
			root, _ := lt.login(lt.Leader().Conn(), "root")
			lt.must(change(root))
			if reason := create(); !strings.Contains(reason, "invalid auth token") {
				lt.t.Errorf("after %s, the reason for refusing a watch is %q, want an invalid token", name, reason)
			}
		}
	})
}

// With JWT, any change of users or roles outdates all logins. etcd's client doesn't retry a watch that is refused.
func TestWatchIsCreatedWhileOtherUsersChange(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	runLeaseTest(t, func(h *servertest.Host) { h.Config.Auth.Token = "jwt,sign-method=HS256,priv-key=" + key }, func(lt *leaseTest) {
		lt.enableAuth()
		h, root, ctx := lt.Followers()[0], lt.clientOf("root", lt.Leader()), lt.t.Context()
		var streams atomic.Int32
		ann := lt.clientOf("ann", h, grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
			conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			if streams.Add(1) == 1 { // the client has just logged in
				lt.must(root.RoleAdd(lt.t.Context(), "first"))
				time.Sleep(time.Second)
			}
			return open(ctx, desc, conn, method, opts...)
		}))
		first := ann.Watch(ctx, "a/1")
		lt.must(root.RoleAdd(ctx, "second"))
		time.Sleep(time.Minute)
		second := ann.Watch(ctx, "a/2")
		lt.wantOnlyEvent(first, "a/1")
		lt.wantOnlyEvent(second, "a/2")
		if streams.Load() != 2 {
			t.Errorf("the client has opened %d streams, want 2", streams.Load())
		}

		login, err := root.Authenticate(ctx, "bob", "bob")
		lt.must(nil, err)
		lt.must(root.UserChangePassword(ctx, "bob", "new"))
		time.Sleep(time.Second)
		fixed := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
		if resp := <-etcdClientOf(lt.t, lt.Cluster, h).Watch(fixed, "a/1"); !resp.Canceled {
			lt.t.Errorf("a watch with an outdated login has got %+v", resp)
		}
	})
}
