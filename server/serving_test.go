package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// failedRequests makes requests of each kind, and returns the errors.
func failedRequests(t *testing.T, client *clientv3.Client, rounds, size int) (failed []error) {
	t.Helper()
	for i := range rounds {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		note := func(what string, err error) {
			if err != nil {
				failed = append(failed, fmt.Errorf("%s %d: %w", what, i, err))
			}
		}
		note("put", putRandom(ctx, client, "key", size))
		_, err := client.Txn(ctx).Then(clientv3.OpPut("other", "v")).Commit()
		note("txn", err)
		_, err = client.Get(ctx, "other")
		note("get", err)
		lease, err := client.Grant(ctx, 600)
		if note("grant", err); err == nil {
			_, err = client.KeepAliveOnce(ctx, lease.ID)
			note("renew", err)
		}
		cancel()
		time.Sleep(50 * time.Millisecond)
	}
	return failed
}

// checkServing checks that the health checks, the metric and a put agree on whether a member serves.
func checkServing(ctx context.Context, h *servertest.Host, want bool) error {
	_, health := h.Get(ctx, "/health")
	_, ready := h.Get(ctx, "/readyz")
	metrics, _ := h.Get(ctx, "/metrics")
	grpcHealth, _ := healthpb.NewHealthClient(h.Conn()).Check(ctx, &healthpb.HealthCheckRequest{})
	_, put := pb.NewKVClient(h.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("probe")})
	for signal, got := range map[string]bool{
		"/health": health == nil, "/readyz": ready == nil, "muster_serving": strings.Contains(metrics, "\nmuster_serving 1"),
		"gRPC health": grpcHealth.GetStatus() == healthpb.HealthCheckResponse_SERVING, "a put": put == nil,
	} {
		if got != want {
			return fmt.Errorf("%s of %s says %v; why: %v", signal, h.Name, got, h.Server().Why())
		}
	}
	if !want && (len(h.Server().Why()) == 0 || status.Code(put) != codes.Unavailable) {
		return fmt.Errorf("%s refuses a put with %w; why: %v", h.Name, put, h.Server().Why())
	}
	return nil
}

// A put that is proposed can't be sent away any more, and times out if the disk fills up before it is applied.
func TestPutIsSentAwayAsSoonAsTheDiskIsAboutToFill(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(3, func(h *servertest.Host) { h.SetCapacity(100<<20, 0) })
		full := c.Followers()[0]
		kv := pb.NewKVClient(full.Conn())
		time.Sleep(2 * time.Second)
		u, _ := full.Disk().Usage(servertest.DataDir)
		full.SetCapacity(int64(u.Total-u.Free)+3<<20, 0)
		for range 100 {
			_, health := full.Get(t.Context(), "/health")
			_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("key"), Value: randomValue(50_000)})
			if health == nil && err == nil {
				continue
			}
			if !strings.Contains(fmt.Sprint(err), "about to fill up") {
				t.Errorf("/health says %v, and a put ends with %v", health, err)
			}
			return
		}
		t.Error("the member has not noticed that its disk fills up")
	})
}

func TestFullDiskOfOneMemberFailsNoRequest(t *testing.T) {
	depth.NoRace(t)
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			if role == "leader" {
				depth.Slow(t)
			}
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts := c.Found(3, func(h *servertest.Host) { h.SetCapacity(100<<20, 0) })
				client, full := etcdClientOf(t, c, hosts...), c.Leader()
				if role == "follower" {
					full = c.Followers()[0]
				}
				time.Sleep(2 * time.Second)
				u, _ := full.Disk().Usage(servertest.DataDir)
				full.SetCapacity(int64(u.Total-u.Free), 0)
				if failed := failedRequests(t, client, 100, 50_000); len(failed) > 0 {
					t.Errorf("failed: %v", failed)
				}
				if err := checkServing(t.Context(), full, false); err != nil {
					t.Error(err)
				}
				if !hasReason(full, "not_serving") {
					t.Errorf("why doesn't say that clients are sent away: %v", full.Server().Why())
				}
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := pb.NewMaintenanceClient(full.Conn()).Defragment(ctx, &pb.DefragmentRequest{})
				if status.Code(err) != codes.ResourceExhausted {
					t.Errorf("defragmentation ends with %v, want that the disk is full", err)
				}
				full.SetCapacity(100<<20, 0)
				eventually.NoError(t, "it serves again", func() error { return checkServing(t.Context(), full, true) })
			})
		})
	}
}

func TestMemberThatFallsBehindSendsItsClientsAway(t *testing.T) {
	depth.Slow(t)
	for name, slow := range map[string]func(*servertest.Host, time.Duration){
		"disk":    (*servertest.Host).SetSyncDelay,
		"applier": (*servertest.Host).SetApplyDelay,
	} {
		for _, role := range []string{"follower", "leader"} {
			t.Run(name+" of the "+role, func(t *testing.T) {
				servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
					hosts := c.Found(3, nil)
					client, stalled, working := etcdClientOf(t, c, hosts...), c.Leader(), c.Followers()[0]
					if role == "follower" {
						stalled, working = working, stalled
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					watch, err := pb.NewWatchClient(stalled.Conn()).Watch(ctx)
					if err != nil {
						t.Fatal(err)
					}
					slow(stalled, 2*time.Minute)
					if err := putRandom(t.Context(), etcdClientOf(t, c, working), "key", 1); err != nil {
						t.Fatal(err)
					}
					time.Sleep(4 * time.Second)
					if err := checkServing(t.Context(), stalled, false); err != nil {
						t.Fatal(err)
					}
					if _, err := watch.Recv(); status.Code(err) != codes.Unavailable {
						t.Errorf("the watch ends with %v", err)
					}
					if failed := failedRequests(t, client, 10, 1); len(failed) > 0 {
						t.Errorf("failed: %v", failed)
					}
					slow(stalled, 0)
					time.Sleep(2 * time.Minute)
					eventually.NoError(t, "it serves again", func() error { return checkServing(t.Context(), stalled, true) })
				})
			})
		}
	}
}

// Some client libraries don't reopen a watch that the server ends. A lagging etcd only delays the events of a watch.
func TestShortLagEndsOnlyWatchesThatAreReopened(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(3, nil)
		lagging, client := c.Followers()[0], etcdClientOf(t, c, c.Leader())
		watch := func(ctx context.Context) pb.Watch_WatchClient {
			w, err := pb.NewWatchClient(lagging.Conn()).Watch(ctx)
			if err != nil {
				t.Fatal(err)
			}
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}
			_ = w.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the error
			if _, err := w.Recv(); err != nil {
				t.Fatal(err)
			}
			return w
		}
		other := watch(t.Context())
		for range 3 { // the lags don't add up
			goClient := watch(metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataClientAPIVersionKey, "3.7"))
			lagging.SetApplyDelay(8 * time.Second)
			if err := putRandom(t.Context(), client, "key", 1); err != nil {
				t.Fatal(err)
			}
			if _, err := goClient.Recv(); status.Code(err) != codes.Unavailable {
				t.Errorf("the watch of etcd's Go client returns %v", err)
			}
			lagging.SetApplyDelay(0)
			if resp, err := other.Recv(); len(resp.GetEvents()) != 1 {
				t.Fatalf("the watch of another client returns %v, %v", resp, err)
			}
			eventually.NoError(t, "it serves again", func() error { return checkServing(t.Context(), lagging, true) })
		}
	})
}

func TestSlowJoinFailsNoRequest(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.Node.SnapshotSendBytesPerSecond = 10_000 })
		if err := putRandom(t.Context(), etcdClientOf(t, c, hosts...), "large", 1<<20); err != nil {
			t.Fatal(err)
		}
		joiner := c.Add()
		if err := joiner.Start(); err != nil {
			t.Fatal(err)
		}
		if failed := failedRequests(t, etcdClientOf(t, c, c.Hosts()...), 10, 1); len(failed) > 0 {
			t.Errorf("failed: %v", failed)
		}
		if err := checkServing(t.Context(), joiner, false); err != nil {
			t.Error(err)
		}
	})
}

// KeepAliveOnce of etcd's client doesn't retry after one of etcd's own errors, such as its timeout.
func TestRenewalFromBeforeSlowJoinIsSentAway(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.Node.SnapshotSendBytesPerSecond = 10_000 })
		if err := putRandom(t.Context(), etcdClientOf(t, c, hosts...), "large", 1<<20); err != nil {
			t.Fatal(err)
		}
		joiner := c.Add()
		joiner.Config.RequestTimeout = 100 * time.Millisecond // it passes before the joiner knows that it lags
		c.Net.Partition([]string{joiner.Name, servertest.ClientHost})
		if err := joiner.Start(); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(10*time.Millisecond, c.Net.Heal)
		stream, err := pb.NewLeaseClient(joiner.Conn()).LeaseKeepAlive(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := renewOn(stream, 1); status.Code(rpctypes.Error(err)) != codes.Unavailable {
			t.Errorf("the stream ends with %v", err)
		}
	})
}

// KeepAliveOnce of etcd's client sees a refusal only if Send succeeds.
func TestKeepAliveStreamIsRefusedAfterItsFirstRequest(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(3, nil)[0]
		c.Net.Partition([]string{h.Name, servertest.ClientHost})
		time.Sleep(10 * time.Second)
		for _, sends := range []bool{true, false} {
			ctx, cancel := context.WithTimeout(requireLeader(t.Context()), time.Second)
			defer cancel()
			stream, err := pb.NewLeaseClient(h.Conn()).LeaseKeepAlive(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if time.Sleep(10 * time.Millisecond); sends {
				if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
					t.Errorf("Send: %v", err)
				}
			}
			if _, err := stream.Recv(); status.Code(err) != codes.Unavailable {
				t.Errorf("with a request: %v; the stream ends with %v", sends, err)
			}
		}
	})
}

// No other member would be faster, so the requests must wait.
func TestNobodyIsSentAwayWhileAllMembersAreSlow(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		for _, h := range hosts {
			h.SetApplyDelay(4 * time.Second)
		}
		for _, h := range hosts {
			if _, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); err != nil {
				t.Errorf("%s: %v", h.Name, err)
			}
		}
	})
}

// Reads still work then, so a health check that only reads would not notice.
func TestNoMemberIsHealthyWhileNoQuorumWrites(t *testing.T) {
	depth.Slow(t)
	for _, role := range []string{"leader", "follower"} {
		t.Run("only the disk of the "+role+" works", func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts, working := c.Found(3, nil), c.Leader()
				if role == "follower" {
					working = c.Followers()[0]
				}
				for _, h := range hosts {
					if h != working {
						h.SetSyncDelay(time.Minute)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				defer cancel()
				if _, err := pb.NewKVClient(working.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("k")}); err == nil {
					t.Fatal("the put has succeeded")
				}
				if _, err := working.Get(t.Context(), "/health"); err == nil || len(working.Server().Why()) == 0 {
					t.Errorf("/health returns %v, and why says %v", err, working.Server().Why())
				}
				for _, h := range hosts {
					h.SetSyncDelay(0)
				}
				time.Sleep(time.Minute)
				eventually.NoError(t, "it serves again", func() error { return checkServing(t.Context(), working, true) })
			})
		})
	}
}

// A health check waits for the applier. Its result must be true when it returns, not when it began.
func TestHealthCheckReportsAnObstacleThatAroseDuringIt(t *testing.T) {
	for _, path := range []string{"/health", "/readyz/linearizable_read"} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			c.Found(3, nil)
			client, slow := etcdClientOf(t, c, c.Leader()), c.Followers()[0]
			put := func() {
				if err := putRandom(t.Context(), client, "key", 1); err != nil {
					t.Error(err)
				}
			}
			time.Sleep(time.Second) // a member that has not caught up since its start would fail the check at once
			slow.SetApplyDelay(4 * time.Second)
			put()
			time.AfterFunc(100*time.Millisecond, put) // the member is still behind when the check's read returns
			if body, err := slow.Get(t.Context(), path); err == nil {
				t.Errorf("%s returns %s, but why reports %v", path, body, slow.Server().Why())
			}
			slow.SetApplyDelay(0)
		})
	}
}

// One large delete stalls all members at once. If they stayed unready, a load balancer would have no endpoint.
func TestMembersAreHealthyAsSoonAsALongCommandIsApplied(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		time.Sleep(2 * time.Second)
		for _, h := range hosts {
			h.SetApplyDelay(time.Hour)
		}
		_, _ = pb.NewKVClient(c.Leader().Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("long")}) // it times out
		eventually.True(t, "the leader knows of all stalls", func() bool {
			works := func(m cluster.MemberStatus) bool { return m.ApplyStalled == 0 }
			return !slices.ContainsFunc(c.Leader().Server().Status().Members, works)
		})
		for _, h := range hosts {
			h.SetApplyDelay(0)
		}
		time.Sleep(time.Second)
		for _, h := range hosts {
			if err := checkServing(t.Context(), h, true); err != nil {
				t.Error(err)
			}
			for _, m := range h.Server().Status().Members {
				if m.ApplyStalled > 0 {
					t.Errorf("%s reports that the store of %s hangs", h.Name, m.Name)
				}
			}
		}
	})
}
