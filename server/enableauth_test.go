package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
)

// A client with a certificate can't log in again, so a change of users must not fail its requests in flight. In etcd,
// enabling authentication doesn't.
func TestEnablingAuthFailsNoRequestWithACertificate(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		_, ann := lt.certificate("ann")
		ctx, key := lt.t.Context(), []byte("a/key")
		lt.grant(1, 600)
		lt.grant(2, 600)
		held, err := v3lockpb.NewLockClient(ann(lt.Leader())).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("a/lock"), Lease: 1})
		lt.must(nil, err)

		var clients sync.WaitGroup
		var done atomic.Bool
		var puts atomic.Int64
		for _, h := range lt.Hosts() {
			h.SetSyncDelay(20 * time.Millisecond) // so that requests are in flight at every moment
			conn := ann(h)
			kv := pb.NewKVClient(conn)
			for name, request := range map[string]func() error{
				"put": func() error {
					puts.Add(1)
					return errorOf(kv.Put(ctx, &pb.PutRequest{Key: key, PrevKv: puts.Load()%2 == 0}))
				},
				"get":   func() error { return errorOf(kv.Range(ctx, &pb.RangeRequest{Key: key})) },
				"grant": func() error { return errorOf(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})) },
			} {
				clients.Go(func() {
					for ; !done.Load(); time.Sleep(time.Millisecond) {
						if err := request(); err != nil {
							lt.t.Errorf("%s on %s: %v", name, h.Name, err)
							return
						}
					}
				})
			}
		}
		clients.Go(func() {
			locks := v3lockpb.NewLockClient(ann(lt.Followers()[0]))
			if _, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("a/lock"), Lease: 2}); err != nil {
				lt.t.Errorf("a lock that was awaited meanwhile: %v", err)
			}
		})
		time.Sleep(time.Second)
		lt.enableAuth()
		lt.must(pb.NewAuthClient(lt.dial(lt.Leader())).RoleAdd(lt.root, &pb.AuthRoleAddRequest{Name: "other"}))
		lt.must(v3lockpb.NewLockClient(ann(lt.Leader())).Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.GetKey()}))
		done.Store(true)
		clients.Wait()

		resp, err := pb.NewKVClient(ann(lt.Leader())).Range(ctx, &pb.RangeRequest{Key: key})
		lt.must(nil, err)
		if got := resp.GetKvs()[0].GetVersion(); got != puts.Load() {
			lt.t.Errorf("%d puts have made %d versions", puts.Load(), got)
		}
	})
}

// A write that is proposed again is checked against the new users.
func TestWriteInFlightNeedsPermissionOnceAuthIsEnabled(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		_, ann := lt.certificate("ann")
		lt.enableAuth()
		follower := lt.Followers()[0]
		auth, kv := pb.NewAuthClient(lt.dial(lt.Leader())), pb.NewKVClient(ann(follower))
		lt.must(auth.AuthDisable(lt.root, &pb.AuthDisableRequest{}))
		lt.must(kv.Put(lt.t.Context(), &pb.PutRequest{Key: []byte("b")}))

		resume := lt.stall(follower)
		lt.must(auth.AuthEnable(lt.t.Context(), &pb.AuthEnableRequest{}))
		var puts sync.WaitGroup
		for key, want := range map[string]error{"a/1": nil, "b": rpctypes.ErrGRPCPermissionDenied} {
			puts.Go(func() {
				if _, err := kv.Put(lt.t.Context(), &pb.PutRequest{Key: []byte(key)}); !errors.Is(err, want) {
					lt.t.Errorf("a put of %s: %v, want %v", key, err, want)
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		resume()
		puts.Wait()
	})
}

// A slow read of a client with a certificate continues after a change of users, as long as its user has the permission.
func TestStreamedRangeWithACertificateOutlastsChangesOfUsers(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		_, ann := lt.certificate("ann")
		for i := range 24 {
			lt.must(pb.NewKVClient(ann(lt.Leader())).Put(lt.root, &pb.PutRequest{Key: fmt.Append(nil, "a/", i), Value: make([]byte, 1<<20)}))
		}
		readAcross := func(conn *grpc.ClientConn, change func()) error {
			ctx, cancel := context.WithCancel(lt.t.Context())
			defer cancel()
			stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
			lt.must(nil, err)
			lt.must(stream.Recv())
			for change(); err == nil; {
				_, err = stream.Recv()
			}
			return err
		}
		if err := readAcross(ann(lt.Leader()), lt.enableAuth); !errors.Is(err, io.EOF) {
			lt.t.Errorf("while authentication was enabled: %v", err)
		}
		err := readAcross(ann(lt.Leader()), func() {
			lt.must(pb.NewAuthClient(lt.dial(lt.Leader())).UserRevokeRole(lt.root, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "ann"}))
		})
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			lt.t.Errorf("while the permission was revoked: %v", err)
		}
	})
}
