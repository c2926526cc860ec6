package virtual

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/depth"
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
	depth.Slow(t)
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
	depth.Slow(t)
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
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowCluster(c, 0)
		kv := pb.NewKVClient(c.Leader().Conn())
		must(t)(kv.Put(t.Context(), &pb.PutRequest{Key: []byte("/large/key"), Value: make([]byte, 1<<20)}))
		c.Leader().SetApplyDelay(10 * time.Millisecond)
		var callers sync.WaitGroup
		defer callers.Wait()
		for range 100 {
			callers.Go(func() { _, _ = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("/large/key"), IgnoreValue: true}) })
		}
		time.Sleep(time.Millisecond)
		// A repair overtakes the waiting puts too.
		resp, err := kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("/large/"), RangeEnd: []byte("/large0")})
		if must(t)(resp, err); resp.Header.Revision > 100 {
			t.Errorf("the delete has revision %d, so it came after all puts", resp.Header.Revision)
		}
	})
}

// burst sends n puts of the given size at once, and returns the time for all of them.
func burst(t *testing.T, n, size int, put func(key string, value []byte) error) time.Duration {
	t.Helper()
	began, value := time.Now(), make([]byte, size)
	var callers sync.WaitGroup
	for i := range n {
		callers.Go(func() {
			if err := put(fmt.Sprint("/large/", i), value); err != nil {
				t.Errorf("put %d: %v", i, err)
			}
		})
	}
	callers.Wait()
	return time.Since(began)
}

func grpcPut(t *testing.T, h *servertest.Host, timeout time.Duration) func(string, []byte) error {
	kv := pb.NewKVClient(h.Conn())
	return func(key string, value []byte) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
		return err
	}
}

func jsonPut(t *testing.T, c *servertest.Cluster, h *servertest.Host) func(string, []byte) error {
	return func(key string, value []byte) error {
		body, _ := json.Marshal(map[string][]byte{"key": []byte(key), "value": value})
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.ClientAddr()+"/v3/kv/put", bytes.NewReader(body))
		resp, err := c.HTTP(nil).Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	}
}

func TestBurstAboveTheMemoryWaitsAndLetsOthersPass(t *testing.T) {
	for _, protocol := range []string{"gRPC", "JSON"} {
		t.Run(protocol, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				slowCluster(c, 2<<20)
				leader := c.Leader()
				leader.SetApplyDelay(10 * time.Millisecond)
				put := grpcPut(t, leader, time.Minute)
				if protocol == "JSON" {
					put = jsonPut(t, c, leader)
				}
				var flood sync.WaitGroup
				defer flood.Wait()
				flood.Go(func() {
					if took := burst(t, 100, 100<<10, put); took < 100*time.Millisecond {
						t.Errorf("the burst took only %v, so more than ten puts were in memory at a time", took)
					}
				})
				time.Sleep(time.Millisecond)
				if took := burst(t, 1, 100, put); took > 40*time.Millisecond {
					t.Errorf("a small put of the same client took %v", took)
				}
			})
		})
	}
}

// The link allows each put to finish in half its timeout, if none is left behind.
func TestNoPutStarvesOnASlowLink(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		h := c.Found(1, func(h *servertest.Host) { h.Config.Node.MaxPendingBytes = 24 << 20 })[0]
		h.SetBandwidth(2e6)
		put := grpcPut(t, h, 5*time.Second)
		burst(t, 24, 200_000, func(key string, value []byte) error {
			return errors.Join(put(key, value), put(key, value), put(key, value), put(key, value))
		})
	})
}

// Without turns, one batch would hold all puts of the client, and each would take up to three syncs.
func TestLoneClientKeepsItsThroughputOnASlowDisk(t *testing.T) {
	depth.Slow(t)
	const sync, inFlight, rounds = 100 * time.Millisecond, 2000, 4
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		for _, h := range c.Found(3, nil) {
			h.SetSyncDelay(sync)
		}
		put := grpcPut(t, c.Leader(), 5*time.Second)
		took := burst(t, inFlight, 10, func(key string, value []byte) (err error) {
			for range rounds {
				err = errors.Join(err, put(key, value))
			}
			return err
		})
		if want := (rounds + 3) * 3 * sync; took > want { // the window opens in three rounds
			t.Errorf("the puts took %v, want at most %v", took, want)
		}
	})
}

// The oldest waiting put has little time left. If that made the window small, the queue would never get shorter.
func TestSteadyClientRecoversFromASlowDisk(t *testing.T) {
	for name, c := range map[string]struct{ before, during, after time.Duration }{
		"one stall":      {100 * time.Millisecond, 2 * time.Second, 100 * time.Millisecond},
		"slow from then": {2 * time.Millisecond, 100 * time.Millisecond, 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, cluster *servertest.Cluster) {
				cluster.Log = io.Discard
				h := cluster.Found(1, nil)[0]
				h.SetSyncDelay(c.before)
				time.AfterFunc(time.Second, func() { h.SetSyncDelay(c.during) })
				time.AfterFunc(2*time.Second, func() { h.SetSyncDelay(c.after) })
				put, began := grpcPut(t, h, time.Second), time.Now()
				var callers sync.WaitGroup
				defer callers.Wait()
				for ; time.Since(began) < 8*time.Second && !t.Failed(); time.Sleep(5 * time.Millisecond) {
					sent := time.Since(began)
					callers.Go(func() {
						if err := put("k", nil); err != nil && (c.during == c.after || sent > 6*time.Second) {
							t.Errorf("the put at %v: %v", sent, err)
						}
					})
				}
			})
		})
	}
}

func TestWhyOnAnyMemberNamesTheFlowToRoot(t *testing.T) {
	depth.Slow(t)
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
			if err != nil || !strings.Contains(why, "requests_queued") ||
				strings.Contains(why, `\"/registry/events/\"`) != named || strings.Contains(why, "as user") != named {
				t.Errorf("%q: %s, %v", login, why, err)
			}
		}
		c.Leader().Kill()
		asked.Kill()
		time.Sleep(1500 * time.Millisecond)
		if why, err := flooded.Get(ctx, "/v1/why"); err != nil || strings.Contains(why, "requests_queued") {
			t.Errorf("a client is blamed for the lack of a quorum: %s, %v", why, err)
		}
	})
}
