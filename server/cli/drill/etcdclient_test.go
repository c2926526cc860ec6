package drill

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// etcdClient is etcd's Go client with the endpoints of all members. The run fails if one of its watches ends without a
// cause of its own.
type etcdClient struct {
	*clientv3.Client
	run     *run
	watches *watchLog
	refusal atomic.Pointer[error] // see noteRefusal
	tasks   sync.WaitGroup        // goroutines that end with the client
}

// connect returns etcd's client with the credentials of c. The client stops when ctx ends, and must be closed.
func (c *caller) connect(ctx context.Context) (*etcdClient, error) {
	r := c.run
	watches := &watchLog{run: r, byKey: map[string]*watchRecord{}}
	e := &etcdClient{run: r, watches: watches}
	options := []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(e.noteRefusal),
		grpc.WithContextDialer(r.Net.Node(servertest.ClientHost).Dial),
		grpc.WithChainStreamInterceptor(watches.open),
		grpc.WithConnectParams(grpc.ConnectParams{ // by default, it waits for up to two minutes between attempts
			Backoff:           backoff.Config{BaseDelay: time.Second, Multiplier: 1.6, MaxDelay: 3 * time.Second},
			MinConnectTimeout: 2 * time.Second,
		}),
	}
	if c.tls != nil {
		options = append(options, grpc.WithAuthority(c.tls.ServerName))
	}
	client, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: r.endpoints(), DialTimeout: 5 * time.Second, DialOptions: options, Logger: zap.NewNop(),
		TLS: c.tls, Username: c.user, Password: c.user,
	})
	if err != nil {
		return nil, err
	}
	watches.Watcher, watches.closed, client.Watcher = client.Watcher, client.Ctx(), watches
	e.Client = client
	e.tasks.Go(func() {
		for sleep(client.Ctx(), 2*time.Second) {
			if now := r.endpoints(); !slices.Equal(now, client.Endpoints()) {
				client.SetEndpoints(now...)
			}
		}
	})
	return e, nil
}

// noteRefusal is a gRPC interceptor that records the error of a request, even if etcd's Go client then repeats it. It leaves
// out the error that etcd also returns if users change during a request.
func (c *etcdClient) noteRefusal(
	ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, send grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	err := send(ctx, method, req, resp, conn, opts...)
	if method == pb.Auth_Authenticate_FullMethodName && status.Code(err) == codes.Unavailable {
		c.watches.loginFailed(err)
	}
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
		c.refusal.Store(new(fmt.Errorf("%s: %w", method, err)))
	}
	return err
}

// hiddenError returns an error from which the client has recovered: a refused request, or the end of a stream with
// watches. Clients in other languages would have passed it on to the program.
func (c *etcdClient) hiddenError() error {
	if err := c.refusal.Load(); err != nil {
		return *err
	}
	return c.watches.interruption()
}

func (r *run) endpoints() (addrs []string) {
	for _, m := range r.all() {
		addrs = append(addrs, m.ClientAddr())
	}
	return addrs
}

func (c *etcdClient) close() {
	c.Close()
	c.tasks.Wait()
}

// newCertified returns a caller that shows a certificate for a user instead of logging in. The client ports must speak TLS.
func (r *run) newCertified(ctx context.Context, user string) (*caller, error) {
	public, private, _ := ed25519.GenerateKey(nil) // the default random source doesn't fail
	issued, err := r.root.admin(r.leader()).Issue(ctx, user, public, time.Hour)
	if err != nil {
		return nil, err
	}
	cert := tls.Certificate{PrivateKey: private}
	for block, rest := pem.Decode([]byte(issued.Certificate)); block != nil; block, rest = pem.Decode(rest) {
		cert.Certificate = append(cert.Certificate, block.Bytes)
	}
	r.reach(certificateUser)
	c := r.newStranger()
	c.tls.Certificates = []tls.Certificate{cert}
	return c, nil
}

// put writes a new value, and returns its revision.
func (c *etcdClient) put(ctx context.Context, key string) (int64, error) {
	h := c.run.history
	_, newest := h.revisions()
	w, req := h.newWrite(10, func(value []byte) proto.Message { return &pb.PutRequest{Key: []byte(key), Value: value} })
	resp, err := c.Put(ctx, key, string(req.(*pb.PutRequest).Value))
	if err != nil {
		return 0, err
	}
	h.responded("a member", w.request, w, (*pb.PutResponse)(resp), newest)
	return resp.Header.Revision, nil
}

// cache follows the keys with a prefix as most programs do: it lists them, and watches them from that revision on.
type cache struct {
	prefix   string
	revision atomic.Int64 // of the list, or of the last event
	ended    chan struct{}
}

// follow returns a cache whose watch has been created. The watch lasts until the client is closed. If the watch is
// refused, follow starts again.
func (c *etcdClient) follow(ctx context.Context, prefix string) (*cache, error) {
	for {
		list, err := c.Get(ctx, prefix, clientv3.WithPrefix())
		if err != nil {
			return nil, err
		}
		f, created := &cache{prefix: prefix, ended: make(chan struct{})}, make(chan struct{})
		f.revision.Store(list.Header.Revision)
		watching, cancel := context.WithCancel(c.Ctx())
		c.tasks.Go(func() {
			defer close(f.ended)
			defer cancel()
			from := clientv3.WithRev(list.Header.Revision + 1)
			for resp := range c.Watch(watching, prefix, from, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
				if resp.Created {
					close(created)
				}
				for _, e := range resp.Events {
					f.revision.Store(e.Kv.ModRevision)
				}
			}
		})
		select {
		case <-created:
			return f, nil
		case <-f.ended:
			sleep(ctx, 100*time.Millisecond)
		case <-ctx.Done():
			cancel()
			<-f.ended
			return nil, fmt.Errorf("the watch is not created: %w", ctx.Err())
		}
	}
}

// await waits until the cache has a revision, and reports whether that has happened before ctx ended.
func (f *cache) await(ctx context.Context, revision int64) bool {
	for f.revision.Load() < revision && sleep(ctx, 20*time.Millisecond) {
	}
	return f.revision.Load() >= revision
}
