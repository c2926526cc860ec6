package etcdapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/service/top"
	"github.com/musterhq/muster/statemachine"
)

// Node is the muster node that serves the requests. Its methods may be called
// concurrently. Package muster documents them and their errors.
type Node interface {
	Propose(ctx context.Context, command []byte) (statemachine.Result, error)
	Commit(ctx context.Context, commands ...[]byte) (uint64, error)
	ReadIndex(ctx context.Context) (uint64, error)
	ReadAhead(ctx context.Context) (uint64, error)
	Status() *cluster.Status
	Glance() cluster.Glance
	Why() []event.Reason
	RecentWhy() []event.Reason

	Announce(ctx context.Context, peerURLs []string, learner bool) (cluster.Announced, error)
	Promote(ctx context.Context, id cluster.NodeID) error
	Readdress(ctx context.Context, id cluster.NodeID, peerURLs []string) error
	RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error
	Transfer(ctx context.Context, to cluster.NodeID) error
	MovingToTLS() bool
}

// Member is the server to which the API belongs.
type Member interface {
	// Obstacles returns what keeps this member from serving. It must not block.
	Obstacles() Obstacles
	// Reconsider makes the server decide at once whether to send its clients away. It returns false if the cluster has
	// no other member.
	Reconsider() bool
	// LeaderAgrees reports whether the leader confirms that this member has the cluster's current users and credentials.
	LeaderAgrees(context.Context) bool
	// CheckData returns an error if this member is known to hold wrong data, or to lack acknowledged writes.
	CheckData() error
	// SnapshotNote returns the note for a snapshot that is taken next. It may wait for a quorum.
	SnapshotNote(context.Context) snapshot.Note
}

// Store is the state machine of the node. Package kv documents its methods.
type Store interface {
	RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error)
	RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error
	ReadTxnWithin(ctx context.Context, r *pb.TxnRequest, maxBytes int64) (*pb.TxnResponse, error)
	Size() (total, used int64)
	Revision() (current, compacted int64)
	Purged(ctx context.Context) error
	NewWatches() *kv.Watches
	Lease(id int64) (kv.Lease, bool)
	EachLeaseKey(ctx context.Context, id int64, visit func(key []byte) error) error
	Auth() *kv.Auth
	AuthOutlook(through uint64) kv.AuthOutlook
	JumpDue() bool
	Migration() *migrationstate.Record
	Alarms() []*pb.AlarmMember
	HashContent(ctx context.Context) (sum uint32, rev int64, err error)
	HashKV(ctx context.Context, rev int64) (kv.KeysHash, error)
	snapshot.Store
}

const (
	// DefaultMaxRequestBytes is the default limit for one write, as in etcd.
	DefaultMaxRequestBytes = 3 << 19 // 1.5 MiB
	// overheadBytes is the allowance for gRPC overhead on top of the maximum request size, as in etcd.
	overheadBytes = 512 << 10

	// maxHeaderBytes limits the metadata of a request, like the default of net/http.
	maxHeaderBytes = 1 << 20
	// streamWorkers is the number of goroutines that gRPC keeps for requests. That
	// avoids growing a new stack for each request. A request that waits for a quorum
	// occupies a worker, and so does an open watch stream. With 256 workers, reads by
	// 1000 clients took 10 to 20 % less CPU time than with 32 or none. 1024 workers
	// needed the same time and 25 MiB more memory.
	streamWorkers = 256
	// maxStreamWindow and connWindow are the HTTP/2 flow-control windows in bytes. Fixed windows turn off gRPC's
	// bandwidth estimation, which costs a lone client a ping per request. gRPC still widens a stream's window for a
	// larger message.
	maxStreamWindow = 256 << 10
	connWindow      = 16 << 20
	// unreadRequests is how many full HTTP/2 stream windows should fit in the memory budget for large requests. It
	// determines the window size, since each unread request can buffer a full window.
	unreadRequests  = 512
	minStreamWindow = 64 << 10 // the minimum of gRPC
)

// Config configures a Server. A field is required unless its comment says Optional or gives a default.
type Config struct {
	Node   Node
	Store  Store
	Leases Leases
	Member Member
	Guard  *compare.Guard // of the node
	// Witness is set if the member has no store. It then serves only Maintenance.Status.
	Witness bool
	// Quota limits the size of the store. Optional.
	Quota Quota
	// Reserve frees disk space. Optional.
	Reserve Reserve
	// SnapshotBytesPerSecond limits the rate at which all snapshots together are sent
	// to clients. The default is no limit.
	SnapshotBytesPerSecond int64
	// Version is the server version that Maintenance.Status returns.
	Version string
	// RequestTimeout limits how long a request waits for a leader and a quorum.
	RequestTimeout time.Duration
	// MinLeaseTTL is the minimum TTL of a lease in seconds.
	MinLeaseTTL int64
	// PeerScheme is the scheme of the members' peer URLs.
	PeerScheme string
	// MaxRequestBytes limits one write. The default is [DefaultMaxRequestBytes].
	MaxRequestBytes int
	// ProgressInterval is the interval of progress notifications of watches. The
	// default is [DefaultProgressInterval], the minimum 100 ms.
	ProgressInterval time.Duration
	// ElectionTimeout is the cluster's election timeout. Requests and streams with
	// clientv3.WithRequireLeader end after 2.5 election timeouts without a leader.
	ElectionTimeout time.Duration
	Auth            Authentication
	// MaxTxnOps limits the operations of a transaction. The default is [kv.MaxTxnOps]; -1 permits none.
	MaxTxnOps int
	// MaxWatches limits the watches of all streams together. The default is [DefaultMaxWatches].
	MaxWatches int
	// MaxStreams limits the open streams, and the calls that wait for a lock or an election. The default is
	// [DefaultMaxStreams].
	MaxStreams int
	// Budget is the memory for responses.
	Budget *budget.Budget
	// Intake is the memory budget for incoming requests.
	Intake *budget.Intake
	// Log receives warnings about requests that are refused because of overload.
	Log *slog.Logger
	// RangeWrites estimates the cost of writes to key ranges.
	RangeWrites *RangeWrites
	// Relay takes a handler's context, and returns the [Relay] that made the call, such as the JSON gateway, or nil.
	Relay func(context.Context) Relay
	// Exempt reports whether a gRPC method belongs to another service on the same server. Its calls need
	// no leader and no permission.
	Exempt func(method string) bool
	// Credentials is nil unless the cluster issues certificates.
	Credentials Credentials
}

// Server implements etcd's services. Its methods may be called concurrently.
type Server struct {
	// Gate checks the credentials of clients, or is nil. It needs the Server's users, so it is set after [New], and
	// before the first call.
	Gate *access.Gate

	cfg   Config
	state wait.Polled[memberState]
	users wait.Polled[usersProgress]

	secret         string // identifies requests that the process sends to itself; see OnBehalf
	start          startState
	caughtUp       atomic.Bool
	confirmed      atomic.Bool // this member was found to have the current users; see Server.catchUp
	hasLog         atomic.Bool // the log has caught up with a leader since the start, even if it is not applied
	authEnabled    atomic.Bool // EnableAuth has succeeded
	passwords      *budget.Slots
	scans          *budget.Slots
	repairs        *rate.Limiter    // see goesFirst
	rootHash       func() []byte    // returns the hash of Authentication.RootPassword
	firstLeaderDue func() time.Time // returns when the calls stop waiting for the first leader
	ledCalls       ledCalls
	ledRenewals    ledCalls                      // the keep-alive streams; see knowsLeader
	lastEvents     atomic.Pointer[encodedEvents] // sent last on any watch stream

	pageBytesPerKey atomic.Int64 // the most that a key has needed in recent pages of lists
	unaryCalls      atomic.Int32 // in flight; see maxGrownStacks

	watchCount, streamCount *budget.Count
	limitLines              rate.Sometimes // see limitReached

	recorder     *top.Recorder
	refusals     atomic.Uint64 // see overloaded
	refusedAt    atomic.Int64  // in Unix nanoseconds
	refusalLines rate.Sometimes

	snapshots       chan struct{} // has one element for each snapshot that is being sent
	snapshotLimit   *rate.Limiter
	snapshotTimeout time.Duration

	recheck atomic.Pointer[chan struct{}] // closed and replaced by RecheckStreams
	ending  chan struct{}                 // closed by EndStreams
	endOnce sync.Once
}

// New returns a Server. It does not start any goroutine.
func New(cfg Config) *Server {
	cfg.MaxRequestBytes = cmp.Or(cfg.MaxRequestBytes, DefaultMaxRequestBytes)
	cfg.ProgressInterval = max(cmp.Or(cfg.ProgressInterval, DefaultProgressInterval), minProgressInterval)
	cfg.MaxTxnOps = max(cmp.Or(cfg.MaxTxnOps, kv.MaxTxnOps), 0)
	cfg.MaxWatches = cmp.Or(cfg.MaxWatches, DefaultMaxWatches)
	cfg.MaxStreams = cmp.Or(cfg.MaxStreams, DefaultMaxStreams)
	s := &Server{
		cfg: cfg, secret: rand.Text(), start: newStartState(cfg.Node.Status()),
		firstLeaderDue: sync.OnceValue(func() time.Time { return time.Now().Add(firstLeaderTimeouts * cfg.ElectionTimeout) }),
		rootHash:       sync.OnceValue(cfg.Auth.hashRootPassword),
		passwords:      newPasswordSlots(), ending: make(chan struct{}),
		scans: budget.NewProcessors(), repairs: rate.NewLimiter(1, 1),
		refusalLines: rate.Sometimes{Interval: time.Second}, limitLines: rate.Sometimes{Interval: 10 * time.Second},
		watchCount: budget.NewCount(cfg.MaxWatches), streamCount: budget.NewCount(cfg.MaxStreams),
		snapshots: make(chan struct{}, maxSnapshots), snapshotTimeout: defaultSnapshotTimeout,
		snapshotLimit: newSnapshotLimit(cfg.SnapshotBytesPerSecond),
	}
	s.state.Read, s.users.Read = func() memberState { return s.memberState(true) }, s.usersProgress
	s.recorder = top.NewRecorder(accountSource{s})
	s.recheck.Store(new(make(chan struct{})))
	return s
}

// Options returns the gRPC options that the services need, with the limits of etcd.
func (s *Server) Options() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.NumStreamWorkers(streamWorkers),
		grpc.StaticStreamWindowSize(int32(s.StreamWindow())),
		grpc.StaticConnWindowSize(connWindow),
		grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxRecvMsgSize(s.MaxMessageBytes()),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxSendMsgSize(math.MaxInt32),
	}
}

// MaxMessageBytes returns the maximum size of a message from a client.
func (s *Server) MaxMessageBytes() int { return s.cfg.MaxRequestBytes + overheadBytes }

// Register adds the services to a gRPC server that has [Server.Options], and the interceptors [Server.ReceiveStream],
// [Server.AdmitStream] and [Server.AdmitUnary].
func (s *Server) Register(r grpc.ServiceRegistrar) {
	r.RegisterService(s.KV())
	r.RegisterService(s.withIntake(pb.Lease_ServiceDesc, briefCall), &leaseService{Server: s})
	r.RegisterService(s.withIntake(pb.Auth_ServiceDesc, briefCall), &authService{Server: s})
	r.RegisterService(s.withIntake(pb.Cluster_ServiceDesc, briefCall), &clusterService{Server: s})
	r.RegisterService(s.withIntake(pb.Maintenance_ServiceDesc, briefCall), &maintenanceService{Server: s})
	pb.RegisterWatchServer(r, &watchService{Server: s})
}

// KV returns the description and the implementation of the KV service.
func (s *Server) KV() (*grpc.ServiceDesc, any) {
	return s.withIntake(pb.KV_ServiceDesc, briefCall), &kvService{Server: s}
}

// EndStreams ends all watch and keepalive streams, and refuses new ones. It also refuses
// the requests that wait for memory. The clients continue at another member.
func (s *Server) EndStreams() {
	s.endOnce.Do(func() { close(s.ending) })
	s.cfg.Budget.Close()
}

// withRequestTimeout returns the context for waiting for a leader or a quorum. As in
// etcd, the timeout applies even if the client's deadline is later, so that the client
// can try another member.
func (s *Server) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= s.cfg.RequestTimeout {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, s.cfg.RequestTimeout)
}

// maxResponseTime caps the margin that is left before a client's deadline, so that the response arrives in time.
const maxResponseTime = 250 * time.Millisecond

// holdDeadline returns until when a request that has waited since the given time may wait for a cluster, a leader or
// memory. That is shortly before the client's deadline. It returns false if the client has set none.
func holdDeadline(ctx context.Context, since time.Time) (time.Time, bool) {
	deadline, ok := ctx.Deadline()
	return deadline.Add(-min(deadline.Sub(since)/4, maxResponseTime)), ok
}

// withHoldDeadline returns a context that expires at the [holdDeadline] of a wait that begins now.
func withHoldDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := holdDeadline(ctx, time.Now()); ok {
		return context.WithDeadline(ctx, deadline)
	}
	return context.WithCancel(ctx)
}

// withClientDeadline returns ctx unchanged if the client has set a deadline, and otherwise adds the server's request
// timeout. It is used for membership changes.
func (s *Server) withClientDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return s.withRequestTimeout(ctx)
}

// fill completes a response header. It keeps a revision that is already set, and reveals none before a jump.
func (s *Server) fill(h *pb.ResponseHeader) {
	st := s.cfg.Node.Glance()
	h.ClusterId = st.ClusterID.Uint64()
	h.MemberId = uint64(st.KnownAs())
	h.RaftTerm = st.Term
	if h.Revision == 0 && !s.cfg.Store.JumpDue() {
		h.Revision, _ = s.cfg.Store.Revision()
	}
}

func (s *Server) header() *pb.ResponseHeader { return s.headerAt(0) }

// headerAt returns a response header with the given revision. Zero means the current revision.
func (s *Server) headerAt(revision int64) *pb.ResponseHeader {
	h := &pb.ResponseHeader{Revision: revision}
	s.fill(h)
	return h
}
