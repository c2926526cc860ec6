package formation

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// requestKind is a kind of request that is repeated until it is answered. At
// most one of each kind is in flight to an address.
type requestKind uint8

const (
	probeRequest requestKind = iota
	prepareRequest
	acceptRequest
	requestKinds // number of kinds
)

// peer is what this node knows about one address: a seed, one found by
// discovery, or one learned from other nodes.
type peer struct {
	addr       string
	seed       bool
	discovered bool // found by discovery at some time; see SetDiscovered
	self       bool // the address leads to this node itself
	live       bool // the last call got a response
	closed     bool // the last call found that no process listens there
	hasHello   bool // hello is set

	hello       wire.Hello            // from the last response; kept when the peer falls silent
	probed      bool                  // the peer has answered a Probe since its identity or cluster last changed
	genesis     []byte                // genesis that founded the peer's cluster, checked against hello.ClusterID; nil if unknown
	sees        []cluster.Incarnation // Dynamic: the incarnations that the peer sees
	silent      []string              // Dynamic: the addresses that the peer lists and gets no response from
	aliases     []string              // Dynamic: see Config.Aliases
	met         []wire.Identity       // the restored nodes that the peer has met
	hasEvidence bool                  // the peer has evidence of a cluster; see evidence.go
	namesSelf   bool                  // genesis names this node as a founder
	attemptNack *wire.Nack            // why the peer refuses to take part in this node's attempt; nil if it doesn't

	refusal     *wire.Refusal // set if the last call was refused
	err         string        // error text if the last call failed
	sinceChange int           // ticks since live last changed
	probing     bool          // a Probe is in flight
	listedUntil int           // tick from which discovery no longer counts as listing the address

	wait [requestKinds]int // ticks until each kind of request may be sent again
}

// inCluster reports whether the peer was last seen as a member of a cluster
// with the given name.
func (p *peer) inCluster(name string) bool {
	return p.hasHello && p.hello.Stage == wire.InCluster && !p.hello.ClusterID.IsZero() && p.hello.Cluster == name
}

// setAttemptNack records why the peer refused this node's founding attempt. An empty
// code means that the peer did not refuse.
func (p *peer) setAttemptNack(code, why string) {
	p.attemptNack = nil
	if code != "" {
		p.attemptNack = &wire.Nack{Code: code, Reason: why}
	}
}

// unanswered reports whether this node is still waiting for its first response or error from the peer.
func (p *peer) unanswered() bool { return !p.hasHello && !p.self && p.refusal == nil && p.err == "" }

// allPeers iterates over all peers in the order of their addresses.
func (f *Formation) allPeers() iter.Seq[*peer] {
	return func(yield func(*peer) bool) {
		for i := range f.peers {
			if !yield(&f.peers[i]) {
				return
			}
		}
	}
}

// findPeer returns the first peer for which ok returns true, or nil.
func (f *Formation) findPeer(ok func(*peer) bool) *peer {
	for p := range f.allPeers() {
		if ok(p) {
			return p
		}
	}
	return nil
}

// find returns the entry of f.peers for addr, or nil. The pointer is valid until
// [Formation.learn] is next called.
func (f *Formation) find(addr string) *peer {
	i, ok := slices.BinarySearchFunc(f.peers, addr, compareAddr)
	if !ok {
		return nil
	}
	return &f.peers[i]
}

// learn adds an address that another node or discovery has reported. It invalidates all
// pointers into f.peers.
func (f *Formation) learn(addr string) {
	if addr == "" || addr == f.cfg.Self.PeerAddr || f.find(addr) != nil || !f.makeRoom() {
		return
	}
	i, _ := slices.BinarySearchFunc(f.peers, addr, compareAddr)
	f.peers = slices.Insert(f.peers, i, peer{addr: addr})
}

func compareAddr(p peer, addr string) int { return strings.Compare(p.addr, addr) }

// recordResponse updates p after the peer has responded to a call. h is the peer's handshake message.
func (f *Formation) recordResponse(p *peer, h wire.Hello) {
	if !p.live {
		p.sinceChange = 0
	}
	if p.hello.Stage == wire.Accepted && h.Stage != wire.Accepted {
		f.blocked = nil // the genesis that blocked the last attempt may have been given up
	}
	// If the peer's disk or cluster has changed, discard its last probe result. That forces a new probe before any join
	// request, which tells this node whether it is already a founder of the peer's cluster.
	if p.hello.ClusterID != h.ClusterID || p.hello.Self.Incarnation != h.Self.Incarnation {
		p.probed, p.genesis, p.namesSelf, p.sees = false, nil, false, nil
	}
	p.probing, p.live, p.hasHello, p.hello = false, true, true, h
	p.refusal, p.err, p.closed = nil, "", false
	p.self = h.Self.Incarnation == f.cfg.Self.Incarnation
}

// recordFailure updates p after a call that got no response.
func (f *Formation) recordFailure(p *peer, refusal *wire.Refusal, err string) {
	self := refusal != nil && refusal.Code == wire.RefusedSelf
	if p.live || self != p.self {
		p.sinceChange = 0
	}
	// Keep p.hello, the peer's last handshake. If it shows that the peer is in a cluster, this node must found no
	// other, even while the peer doesn't respond; see seesCluster.
	p.probing, p.live, p.self = false, false, self
	p.refusal, p.err = refusal, err
	if self {
		p.hasHello, p.hello, p.probed, p.genesis, p.sees = false, wire.Hello{}, false, nil, nil
	}
	again := retryTicks
	if !f.needed(p) {
		again *= slowRetries
	}
	for q := range p.wait {
		p.wait[q] = min(p.wait[q], again)
	}
	p.wait[probeRequest] = again
}

// callIfDue sends a request to p, unless the last one of the same kind was sent
// too recently.
func (f *Formation) callIfDue(p *peer, q requestKind, r wire.Request) {
	if p.wait[q] > 0 {
		return
	}
	p.wait[q] = timeoutRetries * retryTicks
	if q == probeRequest {
		if p.probing && p.live {
			p.live, p.sinceChange, p.err = false, 0, "no response"
		}
		p.probing = true
	}
	f.out.Calls = append(f.out.Calls, Call{Addr: p.addr, Request: r})
}

// probeAll sends a Probe to each peer that is due for one.
func (f *Formation) probeAll() {
	for p := range f.allPeers() {
		f.callIfDue(p, probeRequest, wire.Request{Probe: &wire.Probe{}})
	}
}

// needed reports whether this node may need peer p in order to found or join a cluster.
func (f *Formation) needed(p *peer) bool {
	return p.configured() || f.cfg.Mode == Dynamic || f.cfg.Mode == fromBackup || f.evidenceAt(p.addr) != nil
}

// retrySilentPeers schedules an immediate probe of the unresponsive addresses. It is called when a node sends a
// request, since that node may have just started at one of them. It does nothing if the node is already known to be up.
func (f *Formation) retrySilentPeers(who cluster.Incarnation) {
	if f.findPeer(func(p *peer) bool { return p.live && p.hello.Self.Incarnation == who }) != nil {
		return
	}
	for p := range f.allPeers() {
		if f.needed(p) && !p.live && !p.self && !p.probing {
			p.wait[probeRequest] = 0
		}
	}
}

// ProbeReply returns this node's response to a [wire.Probe].
func (f *Formation) ProbeReply() wire.ProbeReply {
	known := []string{f.cfg.Self.PeerAddr}
	for p := range f.allPeers() {
		if p.seed || p.live {
			known = append(known, p.addr)
		}
	}
	r := wire.ProbeReply{Known: sortedSet(known), Restored: f.d.Met, HasEvidence: f.hasEvidence()}
	if f.d.Founded {
		r.Genesis = f.d.Genesis
	}
	if f.cfg.Mode == Dynamic {
		r.Aliases = f.cfg.Aliases
		for _, p := range f.eligible() {
			r.Sees = append(r.Sees, p.hello.Self.Incarnation)
		}
		for p := range f.allPeers() {
			// Report an unresponsive address only if this node's own seeds or discovery list it. If nodes passed on
			// each other's reports, they would keep each other waiting for an address that nobody lists any more.
			if f.listed(p) && (f.silent(p) || p.unanswered()) {
				r.Silent = append(r.Silent, p.addr)
			}
		}
	}
	return r
}
