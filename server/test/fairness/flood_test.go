package fairness

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const applyTime = 200 * time.Microsecond

// slowCluster founds three members whose stores take applyTime for each command.
func slowCluster(c *servertest.Cluster, waitingBytes int64) {
	c.Log = io.Discard
	c.Found(3, func(h *servertest.Host) {
		h.Config.Auth.BcryptCost, h.Config.Node.MaxPendingBytes = 4, waitingBytes
		h.SetCommandHook(func(command []byte) []byte {
			time.Sleep(applyTime)
			return command
		})
	})
}

// flood keeps n puts of 4 KB in flight until stop is called, and counts those that succeed.
func flood(ctx context.Context, kv pb.KVClient, n int) (done *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done, value := new(atomic.Int64), make([]byte, 4<<10)
	var workers sync.WaitGroup
	for i := range n {
		workers.Go(func() {
			for ctx.Err() == nil {
				ctx, cancel := context.WithTimeout(ctx, time.Minute)
				if _, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/events/%d/e", i), Value: value}); err == nil {
					done.Add(1)
				} else {
					<-ctx.Done()
				}
				cancel()
			}
		})
	}
	return done, func() { cancel(); workers.Wait() }
}

// must returns a function that ends the test if a call has failed.
func must(t *testing.T) func(proto.Message, error) {
	return func(_ proto.Message, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

var renewal = &pb.PutRequest{Key: []byte("/registry/leases/node")}

func TestFloodDoesNotDelayOtherFlows(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowCluster(c, 0)
		followers := c.Followers()
		shared := pb.NewKVClient(followers[0].Conn())
		done, stop := flood(t.Context(), shared, 1000)
		defer stop()
		time.Sleep(700 * time.Millisecond)
		start, before := time.Now(), done.Load()
		for i, kv := range []pb.KVClient{shared, pb.NewKVClient(followers[1].Conn()), pb.NewKVClient(c.Leader().Conn())} {
			for range 5 {
				began := time.Now()
				if must(t)(kv.Put(t.Context(), renewal)); time.Since(began) > 50*time.Millisecond {
					t.Errorf("connection %d: a put took %v", i, time.Since(began))
				}
			}
		}
		if got, most := done.Load()-before, int64(time.Since(start)/applyTime); got < most*8/10 {
			t.Errorf("%d puts of the flood have succeeded, of at most %d", got, most)
		}
	})
}

// A time that doesn't depend on the load is no overload. The smallest window would allow only 13 puts in that time.
func TestWindowGrowsAgainWhenMembersBecomeSlow(t *testing.T) {
	t.Run("sync", func(t *testing.T) { testSlowMembers(t, (*servertest.Host).SetSyncDelay) })
	t.Run("apply", func(t *testing.T) { testSlowMembers(t, (*servertest.Host).SetApplyDelay) })
}

func testSlowMembers(t *testing.T, slowDown func(*servertest.Host, time.Duration)) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		c.Found(3, nil)
		kv := pb.NewKVClient(c.Leader().Conn())
		must(t)(kv.Put(t.Context(), renewal))
		for _, h := range c.Hosts() {
			slowDown(h, 100*time.Millisecond)
		}
		done, stop := flood(t.Context(), kv, 700)
		defer stop()
		for seconds := 0; done.Swap(0) < 800; seconds++ {
			if time.Sleep(time.Second); seconds == 12 {
				t.Fatalf("the flood stays at %d puts a second", done.Load())
			}
		}
	})
}

// A put that keeps its value is small, but the store writes the value again.
func TestPutCostsTheValueThatItKeeps(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowCluster(c, 0)
		kv := pb.NewKVClient(c.Leader().Conn())
		must(t)(kv.Put(t.Context(), &pb.PutRequest{Key: []byte("/large/key"), Value: make([]byte, 1<<20)}))
		c.Leader().SetApplyDelay(10 * time.Millisecond)
		var callers sync.WaitGroup
		defer callers.Wait()
		for range 10 {
			callers.Go(func() { _, _ = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("/large/key"), IgnoreValue: true}) })
		}
		time.Sleep(time.Millisecond)
		// A repair overtakes the waiting puts too.
		resp, err := kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("/large/"), RangeEnd: []byte("/large0")})
		if must(t)(resp, err); resp.Header.Revision > 7 {
			t.Errorf("the delete has revision %d, so it came after more than four of the puts", resp.Header.Revision)
		}
	})
}

func TestOnlyTheHeaviestFlowIsRefusedForMemory(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowCluster(c, 2<<20)
		c.Leader().SetApplyDelay(10 * time.Millisecond)
		kv := pb.NewKVClient(c.Leader().Conn())
		goClient := metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataClientAPIVersionKey, "3.7")
		var callers sync.WaitGroup
		var stored atomic.Int64
		for i := range 200 {
			callers.Go(func() {
				ctx, want := t.Context(), "too many requests are waiting"
				if i%2 == 0 {
					ctx, want = goClient, "there is no connection available"
				}
				_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/large/%d", i), Value: make([]byte, 100<<10)})
				if err == nil {
					stored.Add(1)
				} else if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			})
		}
		time.Sleep(time.Millisecond)
		must(t)(kv.Put(t.Context(), &pb.PutRequest{Key: renewal.Key, Value: make([]byte, 200<<10)}))
		callers.Wait()
		resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/large/"), RangeEnd: []byte("/large0"), CountOnly: true})
		if must(t)(resp, err); resp.Count != stored.Load() || resp.Count > 100 {
			t.Errorf("%d of 200 puts have succeeded, and %d keys exist", stored.Load(), resp.Count)
		}
	})
}

func TestWhyOnAnyMemberNamesTheFlowToRoot(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowCluster(c, 0)
		ctx, flooded, asked := t.Context(), c.Followers()[0], c.Followers()[1]
		auth := pb.NewAuthClient(flooded.Conn())
		for _, name := range []string{"root", "ann"} {
			must(t)(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
		}
		must(t)(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
		must(t)(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
		login, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "root"})
		must(t)(login, err)
		asRoot := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
		_, stop := flood(asRoot, pb.NewKVClient(flooded.Conn()), 1000)
		defer stop()
		time.Sleep(400 * time.Millisecond)
		for login, named := range map[string]bool{"": false, "ann:ann": false, "root:wrong": false, "root:root": true} {
			client := asked.Admin()
			client.User, client.Password, _ = strings.Cut(login, ":")
			answer, err := client.Why(ctx)
			why := fmt.Sprintf("%#v", answer.Survey)
			if err != nil || !strings.Contains(why, event.CodeRequestsQueued) ||
				strings.Contains(why, `\"/registry/events/\"`) != named || strings.Contains(why, "as user") != named {
				t.Errorf("%q: %s, %v", login, why, err)
			}
		}
		c.Leader().Kill()
		asked.Kill()
		time.Sleep(1500 * time.Millisecond)
		if why, err := flooded.Get(ctx, "/v1/why"); err != nil || strings.Contains(why, event.CodeRequestsQueued) {
			t.Errorf("a client is blamed for the lack of a quorum: %s, %v", why, err)
		}
	})
}
