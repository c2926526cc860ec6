package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/pki"
)

// ErrClosed is returned after Close.
var ErrClosed = errors.New("transport is closed")

// Handler is the node that uses a [Transport]. The transport calls its methods
// concurrently, but never within a call of Send, SetPeers or Close. They may call Send
// and SetPeers, but not Close.
type Handler interface {
	// Hello returns the first message that this node sends on a connection. The transport sets Purpose and To.
	Hello() wire.Hello

	// Check inspects a peer's handshake message before anything else is read, and returns a refusal, or nil to accept
	// the connection. inbound is true if the peer dialled, and false if this node did.
	Check(peer wire.Hello, inbound bool) *wire.Refusal

	// Control answers a request. ctx ends when the peer closes the connection, or when
	// the transport is closed.
	Control(ctx context.Context, peer wire.Hello, req wire.Request) wire.Response

	// Messages is called with each batch received, in order for each connection. It must return quickly, or the peer
	// will consider the connection broken. An error closes the connection. The peer then dials again, and Check can
	// refuse it with a reason.
	Messages(peer wire.Hello, b *wire.Batch) error

	// Snapshot receives a snapshot on conn. The transport closes conn afterwards, and
	// earlier if the transport itself is closed.
	Snapshot(ctx context.Context, peer wire.Hello, conn net.Conn)

	// Question handles a request that a peer sent with [Transport.Ask]. ctx ends when the peer stops waiting. The
	// transport fills in the response's Number field.
	Question(ctx context.Context, peer wire.Hello, question []byte) wire.Answer

	// Unreachable is called if messages to a peer were dropped, if its connection broke,
	// or if messages are queued and it can't be reached. For each peer, calls are at least
	// 100 ms apart.
	Unreachable(id cluster.NodeID)

	// Refused is called when a peer refuses a connection for Raft messages, once per new reason. It is not called for
	// Call, Ask and OpenSnapshot, which return refusals as errors.
	Refused(id cluster.NodeID, addr string, r *wire.Refusal)
}

// Config configures a [Transport].
type Config struct {
	Network   Network
	Listeners []net.Listener // closed by the transport; may be empty
	Handler   Handler
	Logger    *slog.Logger // nil: no logs

	// TLS, if not nil, secures the connections that Network and Listeners provide. If Move is not nil too, the transport
	// also allows plain text until Move.End is called.
	TLS  *certs.Port
	Move *Move

	// Keyring, if not nil, secures all connections with the node's cluster token. TLS is ignored once
	// [trust.Keyring.Exclusive] is true.
	Keyring *trust.Keyring

	// Descriptors limits the number of accepted connections that are not yet known to come from a peer. If it is nil,
	// the process-wide pool of file descriptors is used.
	Descriptors *descriptors.Pool

	// PeerName, if not nil, returns the name of a member, for [wire.Hello.ToName].
	PeerName func(cluster.NodeID) string

	// RoundTrip, if not nil, is called with the time that a peer took to respond to a handshake. It must not block.
	RoundTrip func(to cluster.NodeID, took time.Duration)

	// HTTP, if not nil, handles HTTP requests on the peer port, and reports whether it has responded. See
	// startup.Options.PeerHTTP.
	HTTP func(request io.Reader, response io.Writer) bool

	// OnTLSFailure, if not nil, is called if a connection fails because of TLS.
	OnTLSFailure func(TLSFailure)

	// OnPlainHello, if not nil, is called when this node, which is in no cluster yet, refuses a handshake message
	// because it arrived in plain text. Nothing in the message is authenticated.
	OnPlainHello func(wire.Hello)

	// OnLink, if not nil, is called when a connection for Raft messages opens, closes or fails. It must not block.
	OnLink func(peer cluster.NodeID, e wire.LinkEvent)

	// RedialInterval is the delay between dials after a message connection breaks. It applies for up to RedialTime,
	// while nothing listens at the peer's address. After that, the delay grows.
	RedialInterval time.Duration // 0: 20 ms
	RedialTime     time.Duration // 0: 2 s

	MaxQueueBytes int           // size of the queue for each peer; 0: 64 MiB
	MaxConns      int           // accepted connections; others are refused, and closed at once if there are twice as many; 0: 1024
	DialTimeout   time.Duration // until the peer has answered the greeting; 0: 2 s
}

const (
	maxQueueAge       = 10 * time.Second // how long messages are queued for an unreachable peer
	handshakeTimeout  = 5 * time.Second  // until the dialler has sent its greeting and its request
	writeTimeout      = 10 * time.Second // for a response or a keep-alive frame
	keepAliveInterval = time.Second      // between two frames on an idle connection
	idleTimeout       = 5 * time.Second  // a connection that is silent for this long is broken; see reach.Link.Reaches
)

// TLSFailure describes a connection that failed because of TLS.
type TLSFailure struct {
	Addr    string // the address that this node dialled, or that the connection came from
	Inbound bool   // this node accepted the connection
	ByPeer  bool   // the peer refused this node, and not this node the peer
	Refusal *wire.Refusal
}

// reportTLS reports whether a connection failed because of TLS. If so, it calls
// Config.OnTLSFailure.
func (t *Transport) reportTLS(addr string, inbound bool, err error) bool {
	r, ok := errors.AsType[*wire.Refusal](err)
	if !ok || !r.Code.TLS() {
		return false
	}
	_, own := errors.AsType[*OwnRefusal](err)
	t.cfg.Logger.Debug("no TLS connection", "addr", addr, "code", string(r.Code), "err", r.Reason)
	if t.cfg.OnTLSFailure != nil {
		t.cfg.OnTLSFailure(TLSFailure{addr, inbound, !own, r})
	}
	return true
}

func (c Config) withDefaults() Config {
	c.MaxQueueBytes = cmp.Or(c.MaxQueueBytes, 64<<20)
	c.MaxConns = cmp.Or(c.MaxConns, 1024)
	c.DialTimeout = cmp.Or(c.DialTimeout, 2*time.Second)
	c.RedialInterval = cmp.Or(c.RedialInterval, 20*time.Millisecond)
	c.RedialTime = cmp.Or(c.RedialTime, 2*time.Second)
	if c.OnLink == nil {
		c.OnLink = func(cluster.NodeID, wire.LinkEvent) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Transport connects a node with its peers. Its methods may be called concurrently.
type Transport struct {
	secure sync.Map // the IDs for which to set [wire.Hello.ToSecure]

	cfg         Config
	ctx         context.Context // ends with Close
	cancel      context.CancelFunc
	wg          sync.WaitGroup // all goroutines and calls
	unreachable unreachable
	ports       portChecks
	offered     sync.Map // see spareOf

	mu      sync.Mutex
	started bool
	closed  bool
	peers   map[cluster.NodeID]*peer
	conns   map[*conn]struct{} // open connections
	inbound int                // how many of conns were accepted

	witnesses []pki.TokenInfo  // see SetWitnesses
	spares    map[string]error // the addresses for which keepSpare runs; see SpareError
}

// New returns a transport. It accepts and dials no connections before Start.
func New(cfg Config) *Transport {
	ctx, cancel := context.WithCancel(context.Background())
	return &Transport{
		cfg: cfg.withDefaults(), ctx: ctx, cancel: cancel, unreachable: unreachable{changed: make(chan struct{}, 1)},
		peers: map[cluster.NodeID]*peer{}, conns: map[*conn]struct{}{}, spares: map[string]error{},
	}
}

// Start begins to accept connections and to dial the peers.
func (t *Transport) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.started {
		return
	}
	t.started = true
	t.wg.Go(func() { t.unreachable.run(t.ctx, t.cfg.Handler.Unreachable) })
	for _, l := range t.cfg.Listeners {
		t.wg.Go(func() { t.accept(l) })
	}
	for _, p := range t.peers {
		t.wg.Go(p.run)
	}
}

// SetPeers replaces the set of peers: the addresses of all other members, by ID. The
// transport keeps a connection to each of them. If an address changes, it connects to
// the new one at once.
//
// The queued messages for a removed peer are dropped, and its connections are closed, except
// those that carry a single request. When the peer dials again, Handler.Check can tell it the reason.
func (t *Transport) SetPeers(peers map[cluster.NodeID]string) {
	var removed []*conn
	t.mu.Lock()
	defer func() {
		t.mu.Unlock()
		for _, c := range removed {
			c.Close()
		}
	}()
	if t.closed {
		return
	}
	for id, p := range t.peers {
		if _, ok := peers[id]; ok {
			continue
		}
		p.cancel()
		delete(t.peers, id)
		// Close the removed peer's connections. It then dials again, and learns of its removal from the refusal.
		for c := range t.conns {
			if c.from == id {
				removed = append(removed, c)
			}
		}
	}
	for id, addr := range peers {
		if p := t.peers[id]; p != nil {
			p.setAddress(addr)
			continue
		}
		p := newPeer(t, id, addr)
		t.peers[id] = p
		for c := range t.conns {
			if c.from == id { // opened before the node became a peer
				c.traffic.Store(&p.traffic)
			}
		}
		if t.started {
			t.wg.Go(p.run)
		}
	}
}

// peer returns the peer with the given ID, or nil.
func (t *Transport) peer(id cluster.NodeID) *peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[id]
}

// Send queues a batch for a peer and never blocks. The batch must not be changed
// afterwards.
//
// Messages can be lost: new ones if the queue is full, old ones if the peer is
// unreachable for long, and all if the node is not a peer. Handler.Unreachable is then
// called.
func (t *Transport) Send(to cluster.NodeID, b *wire.Batch) {
	if p := t.peer(to); (p == nil || !p.push(b)) && t.ctx.Err() == nil {
		t.unreachable.add(to)
	}
}

// PeerStatus is the state of the connections to one peer.
type PeerStatus struct {
	ID         cluster.NodeID
	Addr       string
	Connected  bool             // this node has a connection to send messages
	Release    string           // the peer's release, from its Hello on that connection; empty: not connected
	Features   cluster.Features // likewise
	Since      time.Time        // when Connected changed last; zero: never
	Began      time.Time        // when it became a peer
	Heard      time.Time        // when messages arrived last from the peer, with an accuracy of keepAliveInterval/2; zero: never
	Incoming   bool             // the peer has a connection to send messages to this node
	QueueBytes int              // approximate size of the queued messages
	Dropped    uint64           // batches dropped since it became a peer
	Sent       uint64           // bytes since it became a peer, on all connections
	Received   uint64           // likewise
	Err        string           // why there is no connection; empty while connected
	Refusal    *wire.Refusal    // the reason, if the peer or this node refused the connection
	OwnRefusal bool             // this node refused the connection
}

// Peers returns the status of all peers, sorted by ID.
func (t *Transport) Peers() []PeerStatus {
	t.mu.Lock()
	out := make([]PeerStatus, 0, len(t.peers))
	for _, p := range t.peers {
		out = append(out, p.status())
	}
	t.mu.Unlock()
	slices.SortFunc(out, func(a, b PeerStatus) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// Close closes the listeners and all connections, including those from OpenSnapshot.
// It returns when all goroutines have ended and the Handler has returned from all
// calls. It may be called more than once.
func (t *Transport) Close() error {
	t.mu.Lock()
	first := !t.closed
	t.closed = true
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	var err error
	if first {
		t.cancel()
		for _, l := range t.cfg.Listeners {
			if lerr := l.Close(); !errors.Is(lerr, net.ErrClosed) {
				err = cmp.Or(err, lerr)
			}
		}
		for _, c := range conns {
			c.Close()
		}
	}
	t.wg.Wait()
	if err != nil {
		return fmt.Errorf("close transport: %w", err)
	}
	return nil
}
