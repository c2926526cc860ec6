package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/founding"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/audit"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/lessor"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/service/space"
)

// member is the part of a [private.Node] that a server uses.
type member interface {
	etcdapi.Node
	admin.Node
	service.Node
	HandOver(ctx context.Context)
	Alive(ctx context.Context) error
	Stop(ctx context.Context) error
	Close() error
	Done() <-chan struct{}
	Err() error
	PeerAddr() string
	Authority() *muster.Authority
	WaitingCommands() fair.Waiting
	Repairs() (found, repaired uint64)
	DiskSpace() (free, total int64, err error)
}

var _ member = private.Node{}

// Server is a running member and its client port. Its methods are safe for
// concurrent use.
type Server struct {
	port
	cfg       Config
	node      member
	library   *muster.Node       // node, without metrics and traces
	authority *private.Authority // nil without a token
	gate      *access.Gate       // nil unless the cluster issues the certificate of the client port
	store     *kv.Store
	leases    *lessor.Keeper
	callbacks *callbacks
	tracer    *telemetry.Tracer // nil: tracing is off
	audit     *audit.Log        // nil: there is no audit log
	budget    *budget.Budget
	intake    *budget.Intake
	reserve   *space.Reserve // nil if the node has no disk or no store
	largest   *space.Largest // nil on a member without data
	outages   *outage.Log
	redirect  *redirect
	nodeWhy   func() []event.Reason // without the reasons of the services
	admin     *admin.Handler
	ports     []net.Listener // for clients
	clients   []*endpoint    // the addresses among ports
	advertise string         // the first address for clients

	services    *service.Member
	endServices context.CancelFunc
	unregister  func() // removes the metrics from Config.Registerer; nil without one

	begun     chan struct{}                // closed when the node is ready for the first time
	afterStop atomic.Pointer[func() error] // see stopThen
	leaving   atomic.Bool                  // Stop or Close was called
	group     sync.WaitGroup               // the goroutines that accept connections
	done      chan struct{}
	err       error // why the node stopped by itself; set before done is closed
}

// Start starts a member and its client port. It returns as soon as both run;
// [Server.Ready] waits for the cluster. If ctx ends earlier, Start stops the member
// and returns an error. If the data directory is that of an etcd, Start imports it; see [Etcd].
// Start returns [muster.ErrData] for the directory of a program that embeds only the library.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	dryRun := private.Options(&cfg.Node).DryRun
	if dryRun {
		network := &dryRunNetwork{node: &cfg.Node}
		cfg.Node.Network, private.Options(&cfg.Node).ClientNetwork = network, network
	}
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := cfg.TLS.check(); err != nil {
		return nil, err
	}
	if err := cfg.settleClientAuth(); err != nil {
		return nil, err
	}
	auth, err := cfg.Auth.options(cfg.requiresClientCert() || cfg.clusterTLS())
	if err != nil {
		return nil, err
	}
	added, err := newCustom(cfg)
	if err != nil {
		return nil, err
	}
	if err := cfg.Audit.check(cfg.fs(), cfg.Node.DataDir, dryRun); err != nil {
		return nil, err
	}
	clients, monitoring, err := cfg.endpoints()
	if err != nil {
		return nil, err
	}
	if !dryRun {
		if err := founding.Finish(cfg.fs(), cfg.Node.DataDir); err != nil {
			return nil, err
		}
	}
	if err := snapshot.CheckServer(fsys.NewContext(ctx, cfg.fs()), cfg.Node.DataDir); err != nil {
		return nil, err
	}
	if err := cfg.prepareEtcdData(ctx); err != nil {
		return nil, err
	}
	if err := cfg.listen(clients, "clients", "{--listen}"); err != nil {
		return nil, err
	}
	if err := cfg.listen(monitoring, "metrics", "{--listen-metrics}"); err != nil {
		return nil, errors.Join(err, closeAll(clients))
	}
	closePorts := func() error { return errors.Join(closeAll(clients), closeAll(monitoring)) }
	advertised := cfg.advertised(clients)
	names := cfg.clusterHosts(slices.Concat(clients, monitoring), advertised)
	if cfg.Node.Token != "" {
		cfg.TLS.Names = names
	}

	m := telemetry.NewMetrics(cfg.Metrics == "extensive")
	cb := &callbacks{metrics: m, guard: compare.NewGuard(), hold: cfg.newHold(), rangeWrites: etcdapi.NewRangeWrites(cfg.Node.Logger)}
	store := kv.New(kv.Options{
		FS: storefs.For(cfg.fs()), CacheBytes: cfg.CacheBytes, TempDir: cfg.SnapshotTempDir, BlobFiles: cfg.writesBlobFiles(),
		Logger: cfg.Node.Logger, Fatal: cfg.Fatal, Tokens: auth.Tokens, OnCommit: m.Applied, OnChange: cb.changes.Notify,
		OnExecute: cb.rangeWrites.OnExecute, OnGrant: m.Granted, FlushBytes: private.Options(&cfg.Node).FlushBytes,
		MaxResponseBytes: etcdapi.MaxAppliedResponseBytes(cfg.Limits.responseBytes(), cfg.Limits.MaxResponseBytes),
	})
	nc := cfg.Node
	nc.MaxCommandBytes, nc.MaxPendingBytes = cfg.commandBytes(), cfg.waitingBytes()
	nc.ClientAdvertise = advertised
	if !cfg.storesData() {
		nc.ClientAdvertise = "" // clients that read the member list would send their requests there
	}
	private.Options(&nc).Confidential = func() bool { return cfg.confidential(store) }
	cfg.guardSharedAuthority(&nc, store, cb)
	cb.addTo(&nc)
	cfg.markNewCluster(cfg.fs(), &nc)
	options := private.Options(&nc)
	options.Server, options.Guard, options.Hold = true, cb.guard, cb.hold
	if cfg.storesData() {
		cb.reserve, options.Reserve = space.NewReserve(store)
	}
	options.OpenClientAddrs, options.OpenClientsWanted = cfg.openClientAddrs(clients)
	options.CommonSettings = cfg.commonSettings(auth.JWT)
	if cfg.Tracing.Enabled {
		options.Timeline = new(timeline.Timeline)
	}
	node, err := muster.Start(ctx, nc, cfg.machine(store))
	if !dryRun {
		cfg.recordClientAuth()
	}
	if err != nil {
		return nil, errors.Join(err, closePorts())
	}
	var s *Server // it is set before the first handshake
	refused := func(client net.Addr, err error) { s.audit.HandshakeFailed(client, err) }
	if err := cfg.enableTLS(private.AuthorityOf(node.Authority()), clients, monitoring, advertised, refused); err != nil {
		return nil, errors.Join(err, closePorts(), node.Close())
	}
	var tracer *telemetry.Tracer
	if cfg.Tracing.Enabled {
		if tracer, err = cfg.Tracing.newTracer(ctx, private.NodeOf(node), options.Timeline, cfg.Node.Logger); err != nil {
			return nil, errors.Join(err, closePorts(), node.Close())
		}
	}
	s = newServer(cfg, private.NodeOf(node), store, cb, auth, added, tracer, names)
	s.library = node
	s.advertise, _, _ = strings.Cut(advertised, ",")
	if cfg.Registerer != nil {
		if s.unregister, err = m.Register(cfg.Registerer); err != nil {
			err = invalid("Config.Registerer: %w; each server in a registry needs its own value of a label", err)
			return nil, errors.Join(err, closePorts(), s.discard())
		}
	}
	s.serve(clients, monitoring)
	cb.server.Store(s)
	return s, nil
}

// newServer returns a server that isn't running yet. tracer is nil if tracing is off. names lists the member's host names.
func newServer(
	cfg Config, node member, store *kv.Store, cb *callbacks,
	auth etcdapi.Authentication, added *custom, tracer *telemetry.Tracer, names []string,
) *Server {
	log := cfg.Node.Logger
	s := &Server{
		port: port{
			log: log, metrics: cb.metrics,
			local: listener.ListenInMemory(inProcessBuffer), custom: added, customTimeout: cfg.RequestTimeout,
		},
		cfg: cfg, authority: private.AuthorityOf(node.Authority()), store: store, callbacks: cb, tracer: tracer,
		done: make(chan struct{}), begun: make(chan struct{}),
	}
	s.stopping, s.stopRequests = context.WithCancel(context.Background())
	s.services = &service.Member{
		Store: store, DataDir: cfg.Node.DataDir, FS: cfg.fs(), Clock: private.Options(&cfg.Node).Clock, Log: log,
		RequestTimeout: cfg.RequestTimeout, ElectionTimeout: cfg.electionTimeout(), Guard: cb.guard, Changes: &cb.changes,
	}
	s.services.Context, s.endServices = context.WithCancel(context.Background())
	if n, ok := node.(space.Node); ok && cb.reserve != nil {
		s.reserve = cb.reserve
		s.reserve.Attach(s.services, n)
	}
	s.redirect, s.nodeWhy = newRedirect(s), node.Why
	s.node = instrumentedNode{node, cb.metrics, tracer, s.services}
	s.services.Node = dataNode{s.node}
	s.outages = &outage.Log{Member: s.services, Status: s.node.Status, NodeEvents: &cb.events}
	s.audit = s.newAudit()
	s.inProcess = gateway.NewInProcess()
	s.admin = s.newAdmin()
	s.budget = budget.New(cfg.Limits.responseBytes(), log)
	s.budget.MaxResponse = cfg.Limits.MaxResponseBytes
	s.leases = lessor.NewKeeper(lessor.Config{
		Node: s.node, Store: store, RequestTimeout: cfg.RequestTimeout, Logger: log, Stopping: s.stopping.Done(),
	})
	if auth.JWT != nil {
		auth.JWT.Clock = s.services.Clock
	}
	s.intake = budget.NewIntake(cfg.waitingBytes(), debug.SetMemoryLimit(-1)/2)
	api := etcdapi.Config{
		Node: s.node, Store: instrumentedStore{store, cb.metrics, tracer},
		Member: apiMember{s}, Guard: cb.guard, Witness: !cfg.storesData(),
		Version: EtcdVersion, RequestTimeout: cfg.RequestTimeout,
		Auth: auth, Leases: s.leases, MinLeaseTTL: cfg.minLeaseTTL(),
		SnapshotBytesPerSecond: cfg.Node.SnapshotSendBytesPerSecond,
		ProgressInterval:       cfg.WatchProgressInterval, ElectionTimeout: cfg.electionTimeout(),
		MaxTxnOps: cfg.Limits.TxnOps, MaxRequestBytes: cfg.Limits.RequestBytes,
		MaxWatches: max(cfg.Limits.Watches, 0), MaxStreams: max(cfg.Limits.Streams, 0),
		Budget: s.budget, Intake: s.intake, Log: log, RangeWrites: cb.rangeWrites,
		Relay: s.relay, Exempt: added.hasMethod, PeerScheme: cfg.peerScheme(),
	}
	if s.authority != nil {
		api.Credentials = revocations{s.authority, store}
	}
	var storeQuota *space.StoreQuota
	if cfg.Limits.QuotaBytes > 0 {
		storeQuota = space.NewStoreQuota(cfg.Limits.QuotaBytes, store, store.Journal())
		api.Quota = storeQuota
	}
	if s.reserve != nil {
		api.Reserve = s.reserve
	}
	s.api = etcdapi.New(api)
	s.locks = s.newLocks()
	s.gateway = gateway.New(s.inProcess.Conn, gateway.Limits{
		MessageBytes: s.api.MaxMessageBytes(), Elements: s.api.MaxElements(), ElementsError: s.api.ElementsError,
	}, s.intake)
	s.gate = s.newGate()
	s.api.Gate = s.gate
	s.services.Services = s.listServices(s.leases, storeQuota)
	s.grpc = s.newGRPC()
	values := s.metrics.Handler(telemetry.MetricsSource{
		Node: cb.nodeMetrics.Collector(s.node), Store: store, Quota: cfg.Limits.QuotaBytes, SizeLimit: s.api.SizeLimit,
		GRPCBytes: &s.grpcBytes, Certificates: cfg.monitoredCertificates(), LeaseCounts: s.leases.Counts,
		Gauges: s.services.Gauges, Budget: s.budget, WaitingForPasswords: s.api.WaitingForPasswords, Audit: s.audit,
		EtcdVersion: EtcdVersion, EtcdClusterVersion: etcdClusterVersion,
	})
	clients, monitoring := s.newHandlers(values, names)
	s.http, s.monitoring = s.newHTTP(clients), s.newHTTP(monitoring)
	if tracer != nil {
		s.http.Handler = telemetry.ForwardHeaders(s.http.Handler)
	}
	s.http.Handler = &grpcHandler{s, s.http.Handler}
	return s
}

// discard releases a server on which serve was not called, and closes its node.
func (s *Server) discard() error {
	s.stopRequests()
	s.locks.Close()
	s.gateway.Close()
	s.inProcess.Close()
	s.grpc.Stop()
	err := s.node.Close()
	s.endServices()
	s.services.Close()
	return err
}

// serve starts all goroutines. It is called once.
func (s *Server) serve(clients, monitoring []*endpoint) {
	s.clients = clients
	s.services.Start(&s.callbacks.requests)
	s.ports = append(listeners(clients), s.local)
	s.listener = listener.Split(listener.Config{
		Log: s.log, MaxStreams: s.cfg.GRPC.MaxConcurrentStreams, GRPCBytes: &s.grpcBytes, HTTPBytes: &s.httpBytes,
		Refused: s.audit.HandshakeFailed, Opened: s.api.CountConnection, Connected: s.gate.Connected,
	}, s.ports...)
	run := func(protocol string, serve func(net.Listener) error, l net.Listener) {
		s.group.Go(func() {
			err := serve(l)
			closed := errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) || errors.Is(err, grpc.ErrServerStopped)
			if err != nil && !closed {
				s.log.Error("no longer serving clients", "protocol", protocol, "err", err)
			}
		})
	}
	run("gRPC", s.grpc.Serve, s.listener.GRPC)
	run("HTTP", s.http.Serve, s.listener.HTTP)
	run("in-process", s.grpc.Serve, s.inProcess.Listener)
	for _, e := range clients {
		s.log.Info("serving clients", "addr", e.Addr().String(), "tls", e.tls)
	}
	for _, e := range monitoring {
		run("metrics", s.monitoring.Serve, e.Listener)
		s.log.Info("serving metrics", "addr", e.Addr().String())
	}
	if w := peerPortWarning(s.cfg.Node); w != "" {
		s.log.Warn(w, "node", s.cfg.Node.Name)
	}
	if w := s.cfg.TLS.warning(); w != "" {
		s.log.Warn(w, "node", s.cfg.Node.Name)
	}
	go s.stopWithNode()
}

// stopWithNode waits for the node to stop, and then stops the server. Requests in flight,
// such as a request to leave the cluster, get up to a second to send their responses.
func (s *Server) stopWithNode() {
	<-s.node.Done()
	s.endServices()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	s.drain(ctx)
	s.group.Wait()
	s.services.Close()
	if s.unregister != nil {
		s.unregister()
	}
	s.err = s.node.Err()
	if then := s.afterStop.Load(); then != nil && s.err == nil {
		s.err = (*then)()
	}
	close(s.done)
}

// stopThen begins to stop the server. The callback runs once all files are closed, and [Server.Err] returns its result.
func (s *Server) stopThen(then func() error) {
	s.afterStop.Store(&then)
	go s.node.Close() //nolint:errcheck // the function then opens the directory, and reports damage
}

// Ready returns nil when the member knows the leader and has caught up with it. If
// ctx ends earlier, the error says what the member waits for. A member that has caught up,
// but whose data differs from the majority's, returns [muster.ErrStateDiffers].
func (s *Server) Ready(ctx context.Context) error {
	if err := s.node.Ready(ctx); err != nil {
		return err
	}
	select {
	case <-s.begun: // until then, the health checks say that the member has just started
		return s.services.Guard.Check(s.node.Glance().Self)
	case <-s.stopping.Done():
		return muster.ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// WaitForVoters is like [Server.Ready], but also waits until the cluster has at least the given number of voters. See
// [muster.Node.WaitForVoters].
func (s *Server) WaitForVoters(ctx context.Context, voters int) error {
	if err := s.Ready(ctx); err != nil {
		return err
	}
	return s.library.WaitForVoters(ctx, voters)
}

// Alive returns nil as soon as the member's event loop has responded. See
// [muster.Node.Alive].
func (s *Server) Alive(ctx context.Context) error { return s.node.Alive(ctx) }

// Stop stops the server. The node transfers leadership, and requests in flight may finish until ctx ends. Idle streams,
// and responses that clients don't read, are ended within a second. Requests to Config.HTTPHandlers get at most
// Config.RequestTimeout. While backups are on, the member takes up to four seconds to back up the last changes. The
// node remains a member.
func (s *Server) Stop(ctx context.Context) error {
	s.leaving.Store(true)
	// Transfer leadership before refusing requests, so that clients see no delay. If the transfer takes too long,
	// node.Stop resumes it after the pending requests have drained.
	first, cancel := ctx, context.CancelFunc(func() {})
	if deadline, ok := ctx.Deadline(); ok {
		first, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
	}
	s.node.HandOver(first)
	cancel()
	// The last changes are normally backed up after the requests in flight have ended. If that takes long, start the
	// backup early, because a stuck request or a long download may use up all the time that ctx allows.
	flushed := make(chan struct{})
	early := time.AfterFunc(2*idleTimeout, func() {
		defer close(flushed)
		s.services.Flush(ctx)
	})
	s.drain(ctx)
	if !early.Stop() {
		<-flushed
	}
	s.services.Flush(ctx)
	err := s.node.Stop(ctx)
	<-s.done
	return err
}

// Close stops the server at once, without a transfer of leadership. It returns when
// all goroutines have ended and all files are closed. It may be called more than
// once.
func (s *Server) Close() error {
	s.leaving.Store(true)
	s.closePort()
	err := s.node.Close()
	<-s.done
	return err
}

// Done returns a channel that is closed when the server has stopped, for any reason.
func (s *Server) Done() <-chan struct{} { return s.done }

// Err returns why the node stopped by itself, such as [muster.ErrRemoved] or a
// failed disk. It returns nil while the server runs, and after Stop or Close.
// After [muster.ErrNeedsRepair], start the server again.
func (s *Server) Err() error {
	if wait.IsClosed(s.done) {
		return s.err
	}
	return nil
}

// Status returns the member's current view of the cluster.
func (s *Server) Status() *cluster.Status { return s.node.Status() }

// Why returns the reasons why the member is waiting, as shown by `muster why`.
func (s *Server) Why() []event.Reason { return s.node.Why() }

// ClientAddr returns the address for clients: host:port, or https://host:port if the
// port speaks TLS. It is empty with Config.NoClientPort.
func (s *Server) ClientAddr() string { return s.advertise }

// PeerAddr returns the address at which other members reach this one.
func (s *Server) PeerAddr() string { return s.node.PeerAddr() }
