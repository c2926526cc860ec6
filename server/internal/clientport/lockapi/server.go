package lockapi

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// Server implements etcd's Lock and Election services. Its methods are safe for concurrent use.
type Server struct {
	v3lockpb.UnsafeLockServer
	v3electionpb.UnsafeElectionServer

	client   *clientv3.Client
	onBehalf func(context.Context) context.Context
}

// New returns a server that sends its requests over conn. The caller closes conn after
// Close. onBehalf turns the context of an incoming request into an outgoing context that
// carries the same user's identity.
func New(conn grpc.ClientConnInterface, onBehalf func(context.Context) context.Context) *Server {
	c := clientv3.NewCtxClient(context.Background())
	c.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(conn), c)
	c.Lease = withoutRenewals{clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(conn), c, time.Second)}
	c.Watcher = clientv3.NewWatchFromWatchClient(pb.NewWatchClient(conn), c)
	return &Server{client: c, onBehalf: onBehalf}
}

// withoutRenewals keeps a concurrency.Session from opening a keep-alive stream, which would outlive the request.
type withoutRenewals struct{ clientv3.Lease }

// KeepAlive implements clientv3.Lease.
func (withoutRenewals) KeepAlive(context.Context, clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ended := make(chan *clientv3.LeaseKeepAliveResponse)
	close(ended)
	return ended, nil
}

// Register adds the services to a gRPC server.
func (s *Server) Register(r grpc.ServiceRegistrar) {
	v3lockpb.RegisterLockServer(r, s)
	v3electionpb.RegisterElectionServer(r, s)
}

// Close ends all requests in flight. It may be called more than once.
func (s *Server) Close() { _ = s.client.Close() } // the only error is that the client was closed

// noLease is the lease ID for a concurrency.Session that only reads.
const noLease = -1

// waitingSession returns a session for a request that waits for a lock or an election. The caller must call done.
//
// If the wait fails, package concurrency deletes the caller's key using the context of the session's client. That
// context must outlive the request, but carry its metadata: the user, and whether a leader is required.
func (s *Server) waitingSession(ctx context.Context, lease int64) (_ *concurrency.Session, done func(), _ error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	cleanup, done := context.WithCancel(metadata.NewOutgoingContext(s.client.Ctx(), md))
	c := clientv3.NewCtxClient(cleanup)
	c.KV, c.Lease, c.Watcher = s.client.KV, s.client.Lease, s.client.Watcher
	session, err := newSession(ctx, c, lease)
	return session, done, err
}

// newSession returns a session that outlives the request: the caller has to keep its lease alive, or the lease
// expires. For lease 0 it grants a new lease of 60 seconds.
func newSession(ctx context.Context, c *clientv3.Client, lease int64) (*concurrency.Session, error) {
	return concurrency.NewSession(c, concurrency.WithLease(clientv3.LeaseID(lease)), concurrency.WithContext(ctx))
}
