package node

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/node/clocks"
	"github.com/musterhq/muster/internal/node/features"
	"github.com/musterhq/muster/internal/node/keyring"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/scrub"
	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// Config configures a node. All fields must be valid. The node closes the fields whose
// comments mark them as owned.
type Config struct {
	member.Config // Disk.Log and Disk.Machine are owned; Start sets Logger, Discovers, Require and Surroundings

	SnapshotRate    int64                                 // limit for sending snapshots, in bytes per second; 0: no limit
	DiskSpace       func() (free, total int64, err error) // of the data directory, in bytes
	Room            *fsys.Room                            // makes writes wait while the disk is full
	Reserve         *ballast.Hooks                        // nil: those for a state machine that frees space with snapshots
	MaxCommandBytes int
	HashInterval    time.Duration     // between comparisons of the members' states; 0 or less: none
	Guard           *compare.Guard    // nil unless the server compares the members itself
	CommonSettings  map[string]string // see reach.Report.Settings

	Dir           *datadir.Dir           // owned
	Repairs       *datadir.DamageTracker // of Dir
	ScrubInterval time.Duration          // between two passes of the scrub; 0 or less: no scrub

	Network         transport.Network
	TLS             *certs.Port          // nil without TLS
	Move            *transport.Move      // nil unless the node starts during a move to TLS
	RecordsPeerMode bool                 // see member.PeerMode
	Keyring         *trust.Keyring       // nil without a token
	Listeners       []net.Listener       // owned
	Discovery       []discovery.Provider // each provider runs in its own goroutine until the node ends
	Logger          *slog.Logger
	OnEvent         func(event.Event) // called for each event, one after another; may be nil

	OnRoundTrip func(to cluster.NodeID, took time.Duration) // see transport.Config.RoundTrip
	Clock       clock.Clock                                 // the wall clock
	Descriptors *descriptors.Pool                           // nil: that of the process
	Timeline    *timeline.Timeline                          // receives the times of writes and applies, for traces; may be nil

	// Answer handles the requests that other members send with Ask. If it is nil, the
	// requests are refused. See muster.Config.
	Answer func(ctx context.Context, from cluster.NodeID, question []byte) ([]byte, error)

	PeerHTTP func(request io.Reader, response io.Writer) bool // see startup.Options; may be nil

	// RefusedError and AnswerError construct a muster.RefusedError and a muster.AnswerError.
	RefusedError func(code, reason string) error
	AnswerError  func(from cluster.NodeID, text string) error
}

// Node is a running node.
type Node struct {
	// The components of the node that package muster calls directly.
	Features *features.Gate
	Keyring  *keyring.Keeper
	TLSMove  *keyring.TLSMove
	Clocks   *clocks.Monitor

	cfg Config
	log *slog.Logger
	tr  *transport.Transport
	m   *member.Member // owned by the event loop

	in       *inbox
	appends  *queue[member.AppendJob]
	applies  *queue[member.ApplyJob]
	waiters  waiters
	pending  atomic.Int64     // approximate size of all commands in calls of Propose, in bytes
	reading  map[uint64]*read // by token; owned by the event loop
	backlog  backlog
	preview  preview
	captures captures
	hashes   *statehash.Hashes

	machineFault error // the error of a statemachine.Checker; set before any goroutine starts

	// Finished proposals and reads, for reuse. Each node has its own pools, because a channel
	// that was made in a testing/synctest bubble can't be used outside it.
	spareProposals, spareReads sync.Pool

	overrides setting.Overrides // used only by the event loop

	live     *live.State
	refusals refusals
	contact  contact
	lag      lag
	sources  []*source
	streams  streams
	silences silences
	disk     diskMonitor
	reserve  reserve
	tracer   tracer
	writing  stopwatch // runs while the log is written
	ticked   stopwatch // restarted at each tick of the event loop
	events   *queue[event.Event]
	scrubber *scrub.Scrubber
	idle     bool // see StartIdle

	recentWhy atomic.Pointer[cachedWhy] // see RecentWhy

	ctx      context.Context // live.Context()
	ended    context.Context // ends when the node has ended; see end
	setEnded context.CancelFunc
	err      atomic.Pointer[error] // set before the Stopped event; see Err
	stopErr  atomic.Pointer[error] // result of scrubber.RecordStop

	callbacks callbacks
	loopEnded chan struct{} // closed when the event loop has returned
}

// newNode returns a Node whose member.Member is not created yet. It starts no goroutines.
func newNode(cfg Config) *Node {
	n := &Node{
		cfg:       cfg,
		log:       cfg.Logger.With("node", cfg.Self.Name),
		in:        newInbox(),
		appends:   newQueue[member.AppendJob](),
		applies:   newQueue[member.ApplyJob](),
		events:    newQueue[event.Event](),
		reading:   map[uint64]*read{},
		silences:  silences{reports: map[cluster.NodeID]report{}},
		lag:       lag{start: time.Now()},
		loopEnded: make(chan struct{}),
	}
	n.live = live.New(live.Config{
		Self:            cfg.Self.NodeID,
		Logger:          n.log,
		Heartbeat:       cfg.Heartbeat,
		ElectionTimeout: time.Duration(cfg.ElectionTicks) * cfg.Heartbeat,
	})
	n.ctx = n.live.Context()
	n.cfg.Guard = cmp.Or(cfg.Guard, compare.NewGuard())
	n.cfg.IsWrong = n.cfg.Guard.IsWrong
	n.hashes = newHashes(n, cfg.Guard != nil)
	n.cfg.Config.Logger = func(text string) { n.log.Debug("raft: " + text) } // events report what matters to operators
	n.cfg.Discovers = len(cfg.Discovery) > 0
	n.cfg.Descriptors = cmp.Or(cfg.Descriptors, descriptors.Process)
	n.streams.sending, n.streams.failed = map[cluster.NodeID]progress{}, map[cluster.NodeID]failure{}
	if cfg.SnapshotRate > 0 {
		n.streams.limit = rate.NewLimiter(rate.Limit(cfg.SnapshotRate), int(min(cfg.SnapshotRate, 1<<20)))
	}
	n.ended, n.setEnded = context.WithCancel(context.Background())
	n.callbacks.ended = n.ended
	n.callbacks.alarm.Store(n.callbacks.newAlarm())
	n.tr = transport.New(transport.Config{
		Network:        cfg.Network,
		TLS:            cfg.TLS,
		Move:           cfg.Move,
		Keyring:        cfg.Keyring,
		Listeners:      cfg.Listeners,
		Descriptors:    cfg.Descriptors,
		Handler:        handler{n},
		Logger:         n.log,
		PeerName:       n.peerName,
		RoundTrip:      n.roundTrip,
		HTTP:           cfg.PeerHTTP,
		OnTLSFailure:   n.tlsFailed,
		OnPlainHello:   n.plainHello,
		OnLink:         n.linkChanged,
		RedialInterval: replica.FailoverStep(n.live.ElectionTimeout),
		RedialTime:     2 * n.live.ElectionTimeout, // raft's leader steps down after that at the latest
	})
	n.connectParts()
	return n
}

// Start starts a node. If it returns an error, nothing is running, and the caller still has to
// close everything in cfg.
func Start(cfg Config) (*Node, error) {
	n := newNode(cfg)
	n.cfg.Surroundings = n.surroundings
	n.Clocks.Machine, _ = cfg.Disk.Machine.(statemachine.Timekeeper)
	cfg.Disk.Snapshots.BeforeReceive = n.makeRoomToReceive
	if cfg.Reserve != nil {
		n.reserve.Hooks = *cfg.Reserve
	} else if n.CheckHasData() == nil {
		n.reserve.Hooks, n.cfg.BeforeSnapshot = (&snapshotReserve{n: n}).hooks(), n.makeRoomToTake
	}
	m, err := n.newMember()
	if err != nil {
		n.live.Stop(err)
		return nil, n.scrubber.RecordStop(err)
	}
	n.m = m
	differs := n.loadDiffers() // before anything can be read or compared
	n.checkMachine()
	// Reserve file descriptors only until shutdown begins, so that shutdown can't hang waiting for a free descriptor.
	context.AfterFunc(n.ctx, n.cfg.Descriptors.Join())
	n.disk.waitWhenFull() // before any goroutine writes; otherwise a full disk would stop the node
	if n.CheckHasData() == nil {
		n.reserve.start()
	}
	n.discover() // before the transport starts: requests of peers read n.sources
	n.tr.Start()
	n.live.Go(n.loop)
	n.live.Go(n.appender)
	n.live.Go(n.applier)
	n.live.Go(n.deliverEvents)
	n.live.Go(n.keepLagSaved)
	n.live.Go(n.warnWhileWaiting)
	n.live.Go(n.logDescriptors)
	n.live.Go(func() { n.runGuard(differs) })
	if n.hashes.Enabled() {
		n.live.Go(func() { n.hashes.KeepSaved(n.ctx, cfg.Heartbeat) })
		n.live.Go(func() { n.hashes.Run(n.ctx) })
	}
	n.Clocks.Start()
	if cfg.Keyring != nil {
		n.Keyring.Start()
	}
	if cfg.RecordsPeerMode {
		n.live.Go(n.TLSMove.Run)
	}
	n.live.Go(func() { n.disk.watchSpace(cfg.Dir.Path()) })
	n.scrubber.Start()
	go n.live.RunOwned(n.end)
	return n, nil
}

// Done returns a channel that is closed when the node has ended.
func (n *Node) Done() <-chan struct{} { return n.ended.Done() }

// Err returns the error that stopped the node, or the error of Close. It is nil while the node
// runs.
func (n *Node) Err() error {
	if err := n.err.Load(); err != nil {
		return *err
	}
	return nil
}

// CheckHasData returns ErrWitness if this node's role stores no data.
func (n *Node) CheckHasData() error {
	if !n.cfg.Self.NodeRole.StoresData() {
		return live.ErrWitness
	}
	return nil
}

// emit logs an event and queues it for Config.OnEvent. Any goroutine may call it.
func (n *Node) emit(e event.Event) {
	n.log.Log(context.Background(), logLevel(e), e.Text(), "event", e.Kind())
	if n.cfg.OnEvent != nil {
		n.events.put(e)
	}
}

// deliverEvents calls Config.OnEvent with each event, in order, until the node ends.
func (n *Node) deliverEvents() {
	n.callbacks.delivering.Store(true)
	defer n.callbacks.delivering.Store(false)
	for {
		es := n.events.take(n.ctx.Done())
		if es == nil {
			return
		}
		for _, e := range es {
			n.cfg.OnEvent(e)
		}
	}
}

// logLevel returns the level at which an event is logged.
func logLevel(e event.Event) slog.Level {
	switch e := e.(type) {
	case event.TwoClusters, event.ReformedTwice, event.LogsDiffer, event.DamageFound:
		return slog.LevelError
	case event.MemberBack:
		if e.For == 0 {
			return slog.LevelDebug
		}
	case event.CopiesChanged:
		if e.Degraded != nil {
			return slog.LevelWarn
		}
	case event.Forming:
		if slices.ContainsFunc(e.Reasons, diagnose.IsConflict) {
			return slog.LevelError
		}
	}
	return slog.LevelInfo
}
