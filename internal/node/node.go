package node

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/damage"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// Config configures a node. All fields must be valid. The node closes the fields whose
// comments mark them as owned.
type Config struct {
	member.Config // Disk.Log and Disk.Machine are owned; Start sets Logger, Discovers and Surroundings

	SnapshotRate    int64                                 // limit for sending snapshots, in bytes per second; 0: no limit
	DiskSpace       func() (free, total int64, err error) // of the data directory, in bytes
	Room            *diskio.Room                          // makes writes wait while the disk is full
	MaxCommandBytes int
	HashInterval    time.Duration // between two comparisons of the states; 0 or less: no comparison

	Dir           *datadir.Dir    // owned
	Journal       *damage.Journal // of Dir
	ScrubInterval time.Duration   // between two passes of the scrub; 0 or less: no scrub

	Network         transport.Network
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

	PeerHTTP func(request io.Reader, response io.Writer) bool // see muster.Config; may be nil

	// RefusedError and AnswerError create the errors of these names, which package muster defines.
	RefusedError func(code, reason string) error
	AnswerError  func(from cluster.NodeID, text string) error
}

// Node is a running node.
type Node struct {
	cfg Config
	log *slog.Logger
	tr  *transport.Transport
	m   *member.Member // owned by the event loop

	in      *inbox
	appends *queue[member.AppendJob]
	applies *queue[member.ApplyJob]
	waiters waiters
	pending atomic.Int64     // approximate size of all commands in calls of Propose, in bytes
	reading map[uint64]*read // by token; owned by the event loop
	backlog backlog
	preview preview
	capture *capture // the last one, or nil; owned by the applier
	hashes  hashes
	replay  replay

	// Finished proposals and reads, for reuse. Each node has its own pools, because a channel
	// that was made in a testing/synctest bubble can't be used outside it.
	spareProposals, spareReads sync.Pool

	live    live
	sources []*source
	streams streams
	diskLow atomic.Pointer[event.DiskSpace] // nil: there is enough free space
	writing stopwatch                       // runs while the log is written
	ticked  stopwatch                       // restarted at each tick of the event loop
	events  *queue[event.Event]
	clocks  clocks
	damage  damageState
	idle    bool // see StartIdle

	keyringWaits atomic.Pointer[event.Reason]  // why the node can't use the cluster's authority yet, or nil
	tlsWaits     atomic.Pointer[event.Reason]  // why the move to TLS has not ended, or nil
	expected     atomic.Pointer[wire.Identity] // the ID and the name that expectedName has found last, or nil

	ctx      context.Context // ends when the node has to stop; its cause says why
	cancel   context.CancelCauseFunc
	wg       sync.WaitGroup  // all goroutines of the node except end
	ended    context.Context // ends when the node has ended; see end
	setEnded context.CancelFunc
	err      atomic.Pointer[error] // set before the Stopped event; see Err

	commandClock commandClock
	callbacks    callbacks
	loopEnded    chan struct{} // closed when the event loop has returned
}

// newNode returns a node that has no member yet, and no goroutines.
func newNode(cfg Config) *Node {
	n := &Node{
		cfg: cfg, log: cfg.Logger.With("node", cfg.Self.Name),
		in: newInbox(), appends: newQueue[member.AppendJob](), applies: newQueue[member.ApplyJob](), events: newQueue[event.Event](),
		reading: map[uint64]*read{}, loopEnded: make(chan struct{}),
	}
	n.backlog.limit.Store(minLimit)
	n.replay.changed = make(chan struct{}, 1)
	n.hashes.rounds = map[uint64]*round{}
	n.cfg.Config.Logger = func(text string) { n.log.Debug("raft: " + text) } // events report what matters to operators
	n.cfg.Discovers = len(cfg.Discovery) > 0
	n.clocks.last = map[cluster.NodeID]skew{}
	n.live.changed = make(chan struct{})
	n.streams.sending, n.streams.failed = map[cluster.NodeID]progress{}, map[cluster.NodeID]failure{}
	if cfg.SnapshotRate > 0 {
		n.streams.limit = rate.NewLimiter(rate.Limit(cfg.SnapshotRate), int(min(cfg.SnapshotRate, 1<<20)))
	}
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.ended, n.setEnded = context.WithCancel(context.Background())
	n.callbacks.alarm.Store(n.newAlarm())
	n.tr = transport.New(transport.Config{
		Network:        cfg.Network,
		Keyring:        cfg.Keyring,
		Listeners:      cfg.Listeners,
		Descriptors:    cfg.Descriptors,
		Handler:        (*handler)(n),
		Logger:         n.log,
		PeerName:       n.peerName,
		RoundTrip:      n.roundTrip,
		HTTP:           cfg.PeerHTTP,
		OnTLSFailure:   n.tlsFailed,
		OnPlainHello:   n.plainHello,
		OnLink:         n.linkChanged,
		RedialInterval: replica.FailoverStep(n.electionTimeout()),
		RedialTime:     2 * n.electionTimeout(), // raft's leader steps down after that at the latest
	})
	n.damage.suspect = make(chan struct{}, 1)
	n.damage.inherited.Store(cfg.Journal.Record().Pending())
	return n
}

// Start starts a node. If it returns an error, nothing is running, and the caller still has to
// close everything in cfg.
func Start(cfg Config) (*Node, error) {
	n := newNode(cfg)
	n.cfg.Surroundings = n.surroundings
	m, err := member.New(n.cfg.Config, (*runtime)(n))
	if err != nil {
		n.cancel(err)
		return nil, n.recordStop(err)
	}
	n.m = m
	n.reserveDescriptors()
	a := &member.Applier{Self: cfg.Self.NodeID, Machine: cfg.Disk.Machine, Snapshots: cfg.Disk.Snapshots, TakeWaiter: n.waiters.takeWaiter}
	if _, ok := a.Machine.(statemachine.Capturer); ok {
		a.Capture = n.captureCheckpoint
	}
	n.recordIndexes(a)
	n.waitWhenFull() // before any goroutine writes; otherwise a full disk would stop the node
	n.discover()     // before the transport starts: requests of peers read n.sources
	n.tr.Start()
	n.spawn(n.loop)
	n.spawn(n.appender)
	n.spawn(func() { n.applier(a) })
	n.spawn(n.deliverEvents)
	if n.hashesState() {
		n.spawn(n.keepHashesSaved)
		n.spawn(n.compareStates)
	}
	n.watchClock()
	n.spawn(n.compareClocks)
	if cfg.Keyring != nil {
		n.spawn(n.followKeyring)
		n.spawn(n.createAuthority)
	}
	if cfg.RecordsPeerMode {
		n.spawn(n.recordPeerMode)
	}
	n.spawn(n.watchDisk)
	n.watchDamage()
	go n.runOwned(n.end)
	return n, nil
}

// errClosed is the cause of n.ctx after Close.
var errClosed = errors.New("closed")

// closed reports whether the node stops because of Close.
func (n *Node) closed() bool { return errors.Is(context.Cause(n.ctx), errClosed) }

// fail stops the node because of err. Only the first call has an effect.
func (n *Node) fail(err error) { n.cancel(err) }

// stopped returns the error for callers after the node has ended because of cause.
func stopped(cause error) error {
	if cause == nil || errors.Is(cause, errClosed) {
		return ErrStopped
	}
	return fmt.Errorf("%w: %w", ErrStopped, cause)
}

func (n *Node) stoppedErr() error { return stopped(context.Cause(n.ctx)) }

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
	case event.Forming:
		if slices.ContainsFunc(e.Reasons, diagnose.IsConflict) {
			return slog.LevelError
		}
	}
	return slog.LevelInfo
}
