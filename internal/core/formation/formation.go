package formation

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// Formation takes one node from an empty data directory into a cluster. It must
// be used by one goroutine only.
type Formation struct {
	cfg   Config
	d     Durable
	dirty bool // d has changed since the last call of Effects
	done  bool // the node is a member: it founded a cluster or joined one

	accepted   *wire.Genesis     // d.Genesis decoded; nil if there is none or it can't be read
	acceptedID cluster.ClusterID // ID of the cluster that d.Genesis founds
	peers      []peer            // sorted by address
	unsaved    []Evidence        // evidence that is not in d; the slice is never modified

	attempt      *attempt              // the attempt that this node coordinates, or nil
	highest      uint64                // highest ballot counter seen
	idleTicks    int                   // ticks since all founders respond and no attempt is running
	lastVisible  []cluster.Incarnation // Dynamic: result of visible at the last check
	otherAttempt bool                  // idleTicks was last reset by another node's attempt
	preempted    int                   // number of this node's attempts that lost to a higher ballot
	blocked      *blocked              // the genesis that stopped the last attempt, or nil

	renamed      bool              // see Rename
	joinCluster  cluster.ClusterID // cluster that this node asks to join
	joinAddr     string            // member asked last
	joinWait     int               // ticks until the next request to join
	joinInFlight bool              // a request to join is in flight
	joinReply    *wire.JoinReply   // last response to a request to join, or nil

	ticks       int    // since New
	listenUntil int    // tick from which this node may found a cluster; see listen.go
	refuses     bool   // this node would have founded a cluster, but must not; see forbidden.go
	refuseAt    int    // tick at which it stops for that reason
	reported    string // identifies the reasons in the last Forming event
	out         Effects
}

// New returns a Formation that continues from the saved state d, whose stage
// must be blank, promised or accepted. The caller must call Effects next,
// because there may already be something to do.
func New(cfg Config, d Durable) *Formation {
	f := &Formation{cfg: cfg.withDefaults(), d: d}
	f.d.Stage = d.stage()
	// Start counting ballots from the saved promise. This node saves each of its own ballots as a promise before using
	// it, so it can't reuse a ballot after a restart.
	f.highest = d.Promised.Counter
	if f.cfg.Mode != Single {
		for _, addr := range f.cfg.Seeds {
			f.peers = append(f.peers, peer{addr: addr, seed: true})
		}
		if d.Backup != "" {
			f.cfg.Mode = fromBackup
		}
	}
	f.learnAll(d.Met)
	f.beginListening()
	for _, e := range d.Evidence {
		f.learn(e.Addr)
	}
	f.setAccepted()
	f.proceed()
	return f
}

// Tick advances the time by one tick.
func (f *Formation) Tick() {
	if f.done {
		return
	}
	f.ticks++
	f.idleTicks++
	f.joinWait = max(0, f.joinWait-1)
	for p := range f.allPeers() {
		p.sinceChange++
		for q := range p.wait {
			p.wait[q] = max(0, p.wait[q]-1)
		}
	}
	f.proceed()
	f.reportReasons()
}

// HandleResponse handles the response to a Call. Late and repeated responses
// are allowed.
func (f *Formation) HandleResponse(addr string, h wire.Hello, r wire.Response) {
	p := f.find(addr)
	if f.done || p == nil {
		return
	}
	if f.isOwnName(p) { // the name still leads to another node
		f.HandleFailure(addr, nil, h.Self.Name+" responds there")
		return
	}
	f.recordResponse(p, h)
	f.recordRestored(h)
	// Drop the evidence of a cluster only when the peer responds as a non-member. A silent member may just be down.
	if !p.inCluster(f.cfg.Cluster) {
		f.dropEvidence(addr)
	}
	for _, q := range answeredKinds(r) {
		p.wait[q] = min(p.wait[q], retryTicks)
	}
	if h.Cluster == f.cfg.Cluster && !p.self {
		f.dispatch(addr, h, r)
	}
	f.proceed()
}

// dispatch handles a response from a node that has the same cluster name.
func (f *Formation) dispatch(addr string, h wire.Hello, r wire.Response) {
	switch {
	case r.Probe != nil:
		f.handleProbeReply(f.find(addr), *r.Probe)
	case r.Promise != nil:
		f.find(addr).setAttemptNack(r.Promise.Code, r.Promise.Refused)
		f.handlePromise(h.Self.Incarnation, *r.Promise)
	case r.Accept != nil:
		f.find(addr).setAttemptNack(r.Accept.Code, r.Accept.Refused)
		f.handleAcceptReply(h.Self.Incarnation, *r.Accept)
	case r.Join != nil:
		f.handleJoinReply(f.find(addr), *r.Join)
	case r.Nack != nil:
		f.joinFailed(addr)
	}
}

// handleProbeReply records the addresses that peer p knows and, if p is a member, the genesis record from which its
// cluster was founded.
func (f *Formation) handleProbeReply(p *peer, r wire.ProbeReply) {
	if f.cfg.Mode == Dynamic && !p.probed {
		p.wait[probeRequest] = 1 // the peer listed whom it sees before it had met this node: ask again
	}
	p.probed, p.genesis, p.namesSelf, p.sees = true, nil, false, r.Sees
	// Verify the peer's genesis record (its cluster's list of founders) before using it: the record's hash must be the
	// cluster's ID. This matters because a node that finds itself in the list may start as a voter.
	if p.inCluster(f.cfg.Cluster) && len(r.Genesis) > 0 && wire.GenesisID(r.Genesis) == p.hello.ClusterID {
		if g, err := wire.DecodeGenesis(r.Genesis); err == nil {
			p.genesis, p.namesSelf = r.Genesis, g.Has(f.cfg.Self.Incarnation)
		}
	}
	p.met, p.hasEvidence, p.silent, p.aliases = r.Restored, r.HasEvidence, r.Silent, r.Aliases
	f.learnAll(r.Restored)
	for _, addr := range slices.Concat(r.Known, r.Silent) {
		f.learn(addr)
	}
}

// answeredKinds returns the kinds of requests that r may be a response to.
func answeredKinds(r wire.Response) []requestKind {
	switch {
	case r.Probe != nil:
		return []requestKind{probeRequest}
	case r.Promise != nil:
		return []requestKind{prepareRequest}
	case r.Accept != nil:
		return []requestKind{acceptRequest}
	case r.Nack != nil:
		return []requestKind{probeRequest, prepareRequest, acceptRequest}
	}
	return nil
}

// HandleFailure handles a Call that got no response. If the peer refused the
// connection, refusal says why; otherwise err is the error text.
func (f *Formation) HandleFailure(addr string, refusal *wire.Refusal, err string) {
	f.handleFailure(addr, refusal, err, false)
}

// HandleClosedPort is like [Formation.HandleFailure], for a Call that failed because nothing is listening at addr.
func (f *Formation) HandleClosedPort(addr, err string) { f.handleFailure(addr, nil, err, true) }

func (f *Formation) handleFailure(addr string, refusal *wire.Refusal, err string, closed bool) {
	p := f.find(addr)
	if f.done || p == nil {
		return
	}
	if f.isOwnName(p) && refusal != nil {
		if refusal.Code == wire.RefusedSelf || refusal.Code.TLS() { // a node may refuse its own certificate
			f.ownNameReached(p)
			return
		}
		refusal = nil // from another node, to which the name still leads
	}
	p.closed = closed
	f.recordFailure(p, refusal, strings.TrimPrefix(err, addr+": ")) // reasons already name the address
	if refusal != nil {
		f.recordRefusal(addr, refusal)
	}
	f.joinFailed(addr)
	f.proceed()
}

// HandleRequest handles a peer's request. The caller must already have checked the peer's protocol version and cluster
// name. The response appears in the next Effects, as a Reply with the given ID.
func (f *Formation) HandleRequest(id uint64, h wire.Hello, r wire.Request) {
	// If the sender was restored from a backup, save its identity before responding. The response may let it found a
	// cluster, and other restored nodes that probe this node later must learn of the sender.
	f.recordRestored(h)
	f.out.Replies = append(f.out.Replies, Reply{ID: id, Response: f.respond(h, r)})
	if f.done {
		return
	}
	if h.Cluster == f.cfg.Cluster && (f.cfg.Mode != Single || h.Backup != "") {
		f.learn(h.Self.PeerAddr)
		f.retrySilentPeers(h.Self.Incarnation)
	}
	f.proceed()
}

// PeerConnected adds the peer's address to the probe list. It is called when a peer sends requests before this node has
// joined a cluster. That can mean that a join request succeeded, but its response was lost.
func (f *Formation) PeerConnected(h wire.Hello) {
	if f.done || h.Cluster != f.cfg.Cluster || f.cfg.Mode == Single {
		return
	}
	f.learn(h.Self.PeerAddr)
	f.proceed()
}

func (f *Formation) respond(h wire.Hello, r wire.Request) wire.Response {
	switch {
	case f.done:
		return RespondAsMember(f.d, replicated.Membership{}, r)
	case r.Probe != nil:
		return wire.Response{Probe: new(f.ProbeReply())}
	case r.Prepare != nil:
		return wire.Response{Promise: new(f.handlePrepare(h, *r.Prepare))}
	case r.Accept != nil:
		return wire.Response{Accept: new(f.handleAccept(*r.Accept))}
	case r.Commit != nil:
		return wire.Response{Commit: new(f.handleCommit(*r.Commit))}
	}
	return wire.Response{Nack: &wire.Nack{Code: "not_a_member", Reason: "this node is not in a cluster yet"}}
}

// proceed takes the next step toward founding or joining a cluster, if the current state allows one.
func (f *Formation) proceed() {
	if f.done {
		return
	}
	// Before trying to join, check whether this node is a founder that has missed the Commit. It is then already a
	// voter, and the cluster may be unable to elect a leader without it.
	if raw := f.provenGenesis(); raw != nil {
		f.becomeFounder(raw, nil)
		return
	}
	if f.accepted != nil && len(f.accepted.Founders) == 1 {
		f.becomeFounder(f.d.Genesis, nil) // its own genesis, as a single founder: nobody else has to accept it
		return
	}
	id, joins := f.joinTarget()
	// Found a cluster only if no other case applies. The other cases mean that a cluster exists or may exist, so they
	// also suspend a founding attempt that has already begun.
	switch {
	case joins:
		f.attempt = nil
		f.askToJoin(id)
	case f.seesCluster() || f.genesisUnreadable() || f.pinned():
		f.attempt = nil
	case f.awaitedRestored() != nil, f.hasEvidence():
		f.attempt = nil
	case f.listens():
		f.idleTicks = 0 // otherwise several founders would begin an attempt at the same tick
	case f.Forbidden():
		f.refuseToFound()
	case f.held():
		f.attempt, f.idleTicks = nil, 0
	case f.cfg.Mode == Single:
		f.foundAlone()
	case f.cfg.Mode == Static, f.cfg.Mode == Dynamic, f.cfg.Mode == fromBackup:
		f.coordinate()
	}
	f.probeAll()
}

// genesisUnreadable reports whether this node can't decode the founding proposal that
// it has accepted. Such a node does nothing that could contradict the proposal.
func (f *Formation) genesisUnreadable() bool { return f.d.Stage == wire.Accepted && f.accepted == nil }

// setAccepted updates the fields that are derived from d.Genesis.
func (f *Formation) setAccepted() {
	f.accepted, f.acceptedID = nil, cluster.ClusterID{}
	if f.d.Stage != wire.Accepted {
		return
	}
	f.acceptedID = wire.GenesisID(f.d.Genesis)
	g, err := wire.DecodeGenesis(f.d.Genesis)
	if err != nil {
		return
	}
	f.accepted = &g
	if f.cfg.Mode == Dynamic {
		for _, x := range g.Founders {
			f.learn(x.PeerAddr)
		}
	}
}

// becomeFounder makes this node a founding member of a cluster. raw is the cluster's
// encoded [wire.Genesis]. A Commit request is sent to each address in the notify list.
func (f *Formation) becomeFounder(raw []byte, notify []string) {
	g, err := wire.DecodeGenesis(raw)
	if err != nil {
		return // explained by Why
	}
	id := wire.GenesisID(raw)
	// Persist this node's membership before starting Raft or sending any Commit. Otherwise the node could acknowledge
	// entries, forget its cluster in a crash, and then help found another one.
	f.d.Stage, f.d.Founded, f.d.Genesis, f.d.ClusterID = wire.InCluster, true, raw, id
	f.finish()
	f.out.Events = append(f.out.Events, event.Founded{Cluster: id, Founders: nodeNames(g.Founders), Restored: f.d.Backup != ""})
	for _, addr := range notify {
		f.out.Calls = append(f.out.Calls, Call{Addr: addr, Request: wire.Request{Commit: &wire.Commit{Genesis: raw}}})
	}
}

// foundAlone founds a cluster of one node. It does nothing if this node has accepted a
// proposal to found a cluster with other nodes, because that cluster may already
// exist.
func (f *Formation) foundAlone() {
	if f.d.Stage == wire.Accepted {
		return
	}
	if f.cfg.Alone != nil {
		f.becomeFounder(f.cfg.Alone, nil)
		return
	}
	g := wire.Genesis{
		Protocol: wire.GenesisProtocol, Cluster: f.cfg.Cluster,
		Founders: []wire.Identity{f.cfg.Self}, Nonce: f.cfg.Nonce,
	}
	f.becomeFounder(g.Encode(), nil)
}

// finish ends the formation, because the node is a member.
func (f *Formation) finish() {
	f.done, f.dirty, f.attempt = true, true, nil
	f.d.Met, f.d.Evidence = nil, nil
	f.out.Calls, f.out.Done = nil, true
}

// Stage returns how far the node has come in founding or joining a cluster. The caller must not report a new stage to
// other nodes before [Effects.Save] is durable.
func (f *Formation) Stage() wire.Stage { return f.d.Stage }

// Effects returns the effects collected since the last call.
func (f *Formation) Effects() Effects {
	out := f.out
	f.out = Effects{}
	if f.dirty {
		d := f.d
		out.Save, f.dirty = &d, false
	}
	return out
}

// reportReasons emits a Forming event if the reasons why this node is in no cluster
// have changed. It is called once per tick.
func (f *Formation) reportReasons() {
	if f.done {
		return
	}
	stage := string(f.d.Stage)
	_, joins := f.joinTarget()
	if joins {
		stage = "joining"
	}
	reasons, key := f.Why(), stage
	for _, r := range reasons {
		about := r.Addr + " " + r.Peer.String()
		if joins {
			about = f.joinAnswer() // the member asked changes with each request, which is no news
		}
		key += "\n" + r.Code + " " + about
	}
	if key == f.reported {
		return
	}
	f.reported = key
	f.out.Events = append(f.out.Events, event.Forming{Stage: stage, Reasons: slices.Clone(reasons)})
}
