package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// replaceBehindFirewall gives a follower an empty disk, and starts it while it can't reach the other members.
func (lt *leaseTest) replaceBehindFirewall() *servertest.Host {
	h := lt.Followers()[0]
	h.ReplaceDisk(crashfs.NewTimed())
	for _, other := range lt.Hosts() {
		lt.Net.Block(other.Name, h.Name)
		lt.Net.Block(h.Name, other.Name)
	}
	lt.must(nil, h.Start())
	return h
}

func TestClientsPassANodeThatCannotJoin(t *testing.T) {
	depth.NoRace(t)
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("token and password: ", secure), func(t *testing.T) {
			cfg := clientv3.Config{Logger: zap.NewNop()}
			var prepare func(*servertest.Host)
			if secure {
				prepare = withToken()
				cfg.TLS, cfg.Username, cfg.Password = &tls.Config{InsecureSkipVerify: true}, "ann", "ann"
			}
			runLeaseTest(t, prepare, func(lt *leaseTest) {
				if secure {
					_, lt.dial = lt.certificate("root")
					lt.enableAuth()
				}
				cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(lt.Net.Node(servertest.ClientHost).Dial)}
				for _, h := range lt.Hosts() {
					cfg.Endpoints = append(cfg.Endpoints, h.ClientAddr())
				}
				lt.replaceBehindFirewall()
				client, err := clientv3.New(cfg)
				lt.must(nil, err)
				defer client.Close()
				// New connections are slowed down a little, in case this is a new cluster. Older ones are not.
				for _, limit := range []time.Duration{500 * time.Millisecond, 100 * time.Millisecond} {
					for i := range 6 {
						lt.useAllServices(client, fmt.Sprint("a/", limit, i), limit)
					}
					time.Sleep(7 * time.Second)
				}
			})
		})
	}
}

// etcd's Go client uses its endpoints in turn, and logs in before each stream. With two endpoints, every stream could
// therefore go to the node that can't serve.
func TestStreamsPassANodeThatIsOneOfTwoEndpoints(t *testing.T) {
	for name, fail := range map[string]func(*leaseTest, *servertest.Host){
		"it can't join": func(lt *leaseTest, _ *servertest.Host) { lt.replaceBehindFirewall() },
		"it is behind": func(lt *leaseTest, h *servertest.Host) {
			h.SetSyncDelay(time.Minute)
			lt.grant(2, 600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				lt.enableAuth()
				lt.grant(1, 600)
				h := lt.Followers()[0]
				defer h.SetSyncDelay(0)
				client := lt.clientOf("ann", lt.Leader())
				client.SetEndpoints(lt.Leader().ClientAddr(), h.ClientAddr())
				fail(lt, h)
				time.Sleep(20 * time.Second)
				ctx, cancel := context.WithTimeout(lt.t.Context(), 20*time.Second)
				defer cancel()
				began := time.Now()
				for range 2 { // the first login may go to either endpoint
					lt.must(client.KeepAliveOnce(ctx, 1))
				}
				time.Sleep(2 * time.Second) // the client connects again
				resp := <-client.Watch(ctx, "a/1", clientv3.WithCreatedNotify())
				if took := time.Since(began); !resp.Created || took > 6*time.Second {
					lt.t.Errorf("after %v, the watch has got %+v", took, resp)
				}
			})
		})
	}
}

// Two nodes wait for their third seed in order to found a cluster. They must not block the requests of a client that
// also has a working endpoint.
func TestClientsPassTwoNodesThatReachOnlyEachOther(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.AddFounders(3)
		hosts[0].Launch()
		hosts[1].Launch()
		other := c.AddFounders(1)[0] // stands for the members that serve
		other.Launch()
		c.WaitReady(other)
		client := etcdClientOf(t, c, other)
		client.SetEndpoints(other.ClientAddr(), hosts[0].ClientAddr(), hosts[1].ClientAddr())
		for _, limit := range []time.Duration{time.Second, 100 * time.Millisecond} {
			for range 6 {
				began := time.Now()
				if _, err := client.Put(t.Context(), "a", "v"); err != nil || time.Since(began) > limit {
					t.Fatalf("a put has returned %v after %v", err, time.Since(began))
				}
			}
			time.Sleep(30 * time.Second)
		}
	})
}

// useAllServices makes calls of each kind, none of which may fail or take longer than limit.
func (lt *leaseTest) useAllServices(client *clientv3.Client, key string, limit time.Duration) {
	ctx, cancel := context.WithCancel(lt.t.Context())
	defer cancel()
	last := time.Now()
	check := func(_ any, err error) {
		lt.t.Helper()
		if err != nil || time.Since(last) > limit {
			lt.t.Fatalf("the call has returned %v after %v", err, time.Since(last))
		}
		last = time.Now()
	}
	watch := client.Watch(clientv3.WithRequireLeader(ctx), key)
	check(nil, nil)
	lease, err := client.Grant(ctx, 60)
	check(nil, err)
	check(client.KeepAliveOnce(ctx, lease.ID))
	hurried, cancelPut := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancelPut()
	check(client.Put(hurried, key, "v"))
	check(client.Get(ctx, key, clientv3.WithSerializable()))
	check(client.MemberList(ctx))
	if resp := <-watch; len(resp.Events) != 1 {
		lt.t.Fatalf("the watch has got %+v", resp)
	}
}

// Other clients don't retry writes, so they wait while a new cluster could still be forming.
func TestNodeWithoutClusterRefusesOtherClientsAfterAWhile(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		conn := lt.replaceBehindFirewall().Conn()
		for _, want := range []time.Duration{7 * time.Second, 0} {
			began := time.Now()
			_, err := pb.NewKVClient(conn).Put(lt.root, &pb.PutRequest{Key: []byte("a")})
			took := time.Since(began).Round(time.Second)
			if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "in no cluster yet: ") || took != want {
				t.Errorf("a put has returned %v after %v, want %v", err, took, want)
			}
		}
		if resp, err := pb.NewMaintenanceClient(conn).Status(lt.root, &pb.StatusRequest{}); len(resp.GetErrors()) < 2 {
			t.Errorf("the status doesn't say what the node waits for: %v, %v", resp, err)
		}
	})
}

func TestRequestsWaitForANewCluster(t *testing.T) {
	for _, age := range []time.Duration{0, time.Minute} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			hosts := c.AddFounders(3)
			if err := hosts[0].Start(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(age)
			client := etcdClientOf(t, c, hosts[0])
			var requests errgroup.Group
			requests.Go(func() error { _, err := client.Put(t.Context(), "a", "v"); return err })
			putJSON := func() error {
				resp, err := c.HTTP(nil).Post("http://"+hosts[0].ClientAddr()+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"Yg=="}`))
				if err == nil && resp.Body.Close() == nil && resp.StatusCode != http.StatusOK {
					err = fmt.Errorf("a put with JSON: %s", resp.Status)
				}
				return err
			}
			if age == 0 {
				requests.Go(putJSON)
			}
			early, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if _, err := client.Put(early, "early", "v"); err == nil || !strings.Contains(err.Error(), "in no cluster yet: ") {
				t.Errorf("a put whose time has run out: %v", err)
			}
			hosts[1].Launch()
			time.Sleep(10 * time.Second) // two of three seeds are in no cluster, so the requests wait longer
			requests.Go(putJSON)
			time.Sleep(500 * time.Millisecond) // the last seed takes a moment to start
			hosts[2].Launch()
			if err := requests.Wait(); err != nil {
				t.Errorf("on a node that was started %v earlier: %v", age, err)
			}
		})
	}
}
