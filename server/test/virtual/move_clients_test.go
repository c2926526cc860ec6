package virtual

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const (
	password = "secret"
	// leaseTTL is in seconds. etcd's client renews up to 0.5 s after a third of the TTL, and gives up at the TTL's end.
	// That leaves 1.5 s for the response, which is maxPause on the slowest link.
	leaseTTL = 3
)

// clients use members of a cluster, and fail the test at any error. Their reads, writes and streams require a leader.
type clients struct {
	t        *testing.T
	running  sync.WaitGroup
	watchers []*atomic.Int64 // the last revision that each has seen

	mu           sync.Mutex
	acknowledged int64         // the highest revision of a write
	slowest      time.Duration // of the reads and writes
}

// start runs a writer, a reader, a watcher and the holder of a lease against h until ctx ends.
func (c *clients) start(ctx context.Context, h *servertest.Host, client *clientv3.Client) {
	ctx = clientv3.WithRequireLeader(ctx)
	lease, err := client.Grant(ctx, leaseTTL)
	check(c.t, err)
	renewals, err := client.KeepAlive(ctx, lease.ID)
	check(c.t, err)
	c.repeat(ctx, h, 0, func() error {
		if <-renewals == nil {
			return errors.New("the keep-alive has ended")
		}
		return nil
	})
	c.write(ctx, h, client, h.Name, clientv3.WithLease(lease.ID))
	c.read(ctx, h, client)
	c.watch(ctx, h, client)
}

func (c *clients) checkHealth(ctx context.Context, h *servertest.Host) {
	c.repeat(ctx, h, 500*time.Millisecond, func() error {
		_, err := h.Get(ctx, "/readyz")
		return err
	})

	// An election may take only two syncs, so the member is also checked whenever it knows no leader.
	health := healthpb.NewHealthClient(h.Conn())
	c.repeat(ctx, h, syncTime/2, func() error {
		if h.Server().Node().Glance().Leader != 0 {
			return nil
		}
		if resp, err := health.Check(ctx, &healthpb.HealthCheckRequest{}); resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			return errors.Join(errors.New("gRPC's health check fails during the election"), err)
		}
		_, err := h.Get(ctx, "/readyz")
		return err
	})
}

// repeat calls step with pauses until it fails or ctx ends.
func (c *clients) repeat(ctx context.Context, h *servertest.Host, pause time.Duration, step func() error) {
	c.running.Go(func() {
		for ; ctx.Err() == nil; _ = wait.Sleep(ctx, pause) {
			if err := step(); err != nil && ctx.Err() == nil {
				c.t.Errorf("%s, %s: %v", time.Now().Format("15:04:05.000"), h.Name, err)
				return
			}
		}
	})
}

// write checks with the key's version that each put is applied exactly once.
func (c *clients) write(ctx context.Context, h *servertest.Host, client *clientv3.Client, key string, opts ...clientv3.OpOption) {
	var version int64
	opts = append(opts, clientv3.WithPrevKV())
	c.repeat(ctx, h, 100*time.Millisecond, func() error {
		began := time.Now()
		resp, err := client.Put(ctx, key, "value", opts...)
		if err != nil {
			return err
		}
		c.note(began, resp.Header.Revision)
		if got := resp.PrevKv.GetVersion(); got != version {
			return fmt.Errorf("%s has version %d after %d puts", key, got, version)
		}
		version++
		return nil
	})
}

func (c *clients) read(ctx context.Context, h *servertest.Host, client *clientv3.Client) {
	c.repeat(ctx, h, 100*time.Millisecond, func() error {
		began, least := time.Now(), c.revision()
		resp, err := client.Get(ctx, h.Name)
		if c.note(began, 0); err == nil && resp.Header.Revision < least {
			return fmt.Errorf("a read returned revision %d after %d was acknowledged", resp.Header.Revision, least)
		}
		return err
	})
}

// watch expects each revision once and in order. It uses the generated client, which never resumes a stream.
func (c *clients) watch(ctx context.Context, h *servertest.Host, client *clientv3.Client) {
	stream, err := pb.NewWatchClient(client.ActiveConnection()).Watch(ctx)
	check(c.t, err)
	all := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 2}
	check(c.t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: all}}))
	seen := new(atomic.Int64)
	seen.Store(1)
	c.watchers = append(c.watchers, seen)
	c.repeat(ctx, h, 0, func() error {
		resp, err := stream.Recv()
		if resp.GetCanceled() {
			return fmt.Errorf("the watch was canceled: %s", resp.CancelReason)
		}
		for _, e := range resp.GetEvents() {
			if want := seen.Add(1); e.Kv.ModRevision != want {
				return fmt.Errorf("the watch returned %v, want revision %d", e, want)
			}
		}
		return err
	})
}

func (c *clients) note(began time.Time, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acknowledged, c.slowest = max(c.acknowledged, revision), max(c.slowest, time.Since(began))
}

func (c *clients) revision() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acknowledged
}

// longestPause returns the duration of the slowest read or write since the last call.
func (c *clients) longestPause() (longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	longest, c.slowest = c.slowest, 0
	return longest
}

// login returns etcd's client for one member. The test also fails for the errors that this client hides by retrying, by
// logging in again, or by opening another stream.
func login(t *testing.T, c *servertest.Cluster, h *servertest.Host) *clientv3.Client {
	unary := func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, next grpc.UnaryInvoker,
		opts ...grpc.CallOption,
	) error {
		err := next(ctx, method, req, resp, conn, opts...)
		if err != nil && ctx.Err() == nil {
			t.Errorf("%s: %s: %v", h.Name, method, err)
		}
		return err
	}
	var opened sync.Map
	stream := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer,
		opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if _, again := opened.LoadOrStore(method, true); again && ctx.Err() == nil {
			t.Errorf("%s: %s was opened again", h.Name, method)
		}
		return next(ctx, desc, conn, method, opts...)
	}
	client, err := clientv3.New(clientv3.Config{
		Context:   t.Context(),
		Endpoints: []string{h.ClientAddr()},
		Username:  "root",
		Password:  password,
		Logger:    zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(c.Net.Node(servertest.ClientHost).Dial),
			grpc.WithChainUnaryInterceptor(unary),
			grpc.WithChainStreamInterceptor(stream),
		},
	})
	check(t, err)
	t.Cleanup(func() { _ = client.Close() }) // its context has ended
	return client
}
