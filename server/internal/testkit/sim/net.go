package sim

import (
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// network connects the processes. It carries encoded messages, so that processes
// share no memory.
type network struct {
	w   *World
	rng *rand.Rand
	cut map[[2]string]bool // no packet from the first host reaches the second

	blocked   map[[2]string]bool // the first host can't open or use a connection to the second
	noAppends map[string]bool    // hosts that get heartbeats, but no log entries

	rejectedUntil map[[2]string]instant // until when connections from the first host to the second are refused

	distant map[string]instant // the additional time that messages from and to a host take

	loss    float64 // probability that a message is lost
	twice   float64 // probability that it arrives twice
	reorder float64 // probability that it may overtake others
	delay   instant // maximum additional delay
	streams float64 // probability that a snapshot transfer is cut
}

func newNetwork(w *World) network {
	return network{
		w: w, rng: rand.New(rand.NewPCG(w.seed, 3)),
		cut: map[[2]string]bool{}, blocked: map[[2]string]bool{}, noAppends: map[string]bool{},
		rejectedUntil: map[[2]string]instant{},
	}
}

func (x *network) chance(p float64) bool { return p > 0 && x.rng.Float64() < p }

// reconnect ends all partitions.
func (x *network) reconnect() {
	clear(x.cut)
	clear(x.blocked)
	clear(x.noAppends)
	clear(x.rejectedUntil)
}

// repair ends all faults of the network.
func (x *network) repair() {
	x.reconnect()
	x.loss, x.twice, x.reorder, x.delay, x.streams = 0, 0, 0, 0, 0
}

// transit returns a random network latency for one packet.
func (x *network) transit() instant {
	d := millisecond/5 + instant(x.rng.Int64N(int64(2*millisecond)))
	if x.delay > 0 {
		d += instant(x.rng.Int64N(int64(x.delay)))
	}
	return d
}

// passes reports whether packets from one host reach the other.
func (x *network) passes(from, to string) bool { return !x.cut[[2]string{from, to}] }

// separate makes two nodes unable to reach each other.
func (x *network) separate(a, b *node) {
	x.cut[[2]string{a.host, b.host}], x.cut[[2]string{b.host, a.host}] = true, true
}

// at returns the process that answers at an address, or nil if there is none or
// packets don't pass in both directions.
func (x *network) at(from *process, addr string) *process {
	for _, n := range x.w.nodes {
		if n.host != addr || x.blocked[[2]string{from.node.host, addr}] || x.rejects(from.node.host, addr) {
			continue
		}
		if !n.up() || n.paused() || !x.passes(from.node.host, addr) || !x.passes(addr, from.node.host) {
			return nil
		}
		return n.proc
	}
	return nil
}

var (
	errUnreachable = errors.New("no answer")
	errTimeout     = errors.New("no answer in time")
)

// ownRefusal is the error of a handshake in which the dialling process has refused the peer.
type ownRefusal struct{ r *wire.Refusal }

func (e *ownRefusal) Error() string { return e.r.Error() }
func (e *ownRefusal) Unwrap() error { return e.r }

// greet simulates the handshake when p connects to addr: each side checks the other's handshake message. It returns the
// remote process and that process's handshake message.
func (x *network) greet(p *process, addr string, to cluster.NodeID, purpose wire.Purpose) (*process, wire.Hello, error) {
	far := x.at(p, addr)
	if far == nil || far.view == nil || p.view == nil {
		return nil, wire.Hello{}, errUnreachable
	}
	mine := p.view.Hello()
	mine.Purpose, mine.To = purpose, to
	if to != 0 {
		mine.ToName = p.view.Name(to)
		far.dialled = far.dialled || to != far.self.NodeID && mine.ToName == far.self.Name
	}
	if r := far.checkPeer(mine, true); r != nil {
		return nil, wire.Hello{}, r
	}
	theirs := far.view.Hello()
	if to != 0 && theirs.Self.NodeID != to {
		return nil, theirs, &ownRefusal{&wire.Refusal{Code: wire.RefusedNotMe, Reason: "another node answers there"}}
	}
	if r := p.checkPeer(theirs, false); r != nil {
		return nil, theirs, &ownRefusal{r}
	}
	return far, theirs, nil
}

// checkPeer returns why the process refuses a peer, or nil.
func (p *process) checkPeer(peer wire.Hello, inbound bool) *wire.Refusal {
	r := p.view.CheckPeer(peer, inbound)
	if p.view.IsNews(peer, r) {
		p.input("met", 0, func() { p.m.PeerConnected(peer) })
	}
	if l := p.peerLinks[peer.Self.NodeID]; r == nil {
		l.epoch = max(l.epoch, peer.Epoch)
		p.peerLinks[peer.Self.NodeID] = l
	}
	if p.view.InOtherCluster(peer, r) {
		p.input("met a stranger", 0, func() { p.m.OtherClusterSeen(peer.Self, peer.ClusterID) })
	}
	if r != nil && r.Code != wire.RefusedSelf && !r.Code.Temporary() {
		p.node.w.saw("a peer was refused: " + string(r.Code))
	}
	return r
}

// cutOff closes all connections of an ended process.
func (x *network) cutOff(dead *process) {
	for _, id := range slices.Sorted(maps.Keys(dead.links)) {
		dead.links[id].drop()
	}
	for _, p := range x.w.running() {
		for _, id := range slices.Sorted(maps.Keys(p.links)) {
			if l := p.links[id]; l.far == dead {
				l.breakSoon(x.transit())
			}
		}
	}
}

// Call implements member.Network.
func (p *process) Call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done func(wire.Response, wire.Hello, error)) {
	x := &p.node.w.net
	if !p.alive() {
		return
	}
	ended := false
	end := func(resp wire.Response, hello wire.Hello, err error) {
		if !ended {
			ended = true
			done(resp, hello, err)
		}
	}
	p.input("no answer", instant(timeout/time.Microsecond), func() { end(wire.Response{}, wire.Hello{}, errTimeout) })
	sent := copyOf(req)
	p.input("call", x.transit(), func() {
		far, theirs, err := x.greet(p, addr, to, wire.ForControl)
		if err != nil {
			end(wire.Response{}, theirs, err)
			return
		}
		mine := p.view.Hello()
		mine.Purpose, mine.To = wire.ForControl, to
		x.serve(p, far, mine, sent, end)
	})
}

// serve delivers req from process p to process far, along with p's Hello. It calls end with the response, unless the
// request or the response is lost.
func (x *network) serve(p, far *process, mine wire.Hello, req wire.Request, end func(wire.Response, wire.Hello, error)) {
	if x.chance(x.loss) {
		return // the caller's timeout will end
	}
	delay := x.w.linkDelay(p.node, far.node)
	far.input("asked", x.transit()+delay, func() {
		far.m.Control(mine, req, func(resp wire.Response) {
			if !far.alive() {
				return
			}
			resp, hello := copyOf(resp), far.view.Hello()
			if x.chance(x.loss) || !x.passes(far.node.host, p.node.host) {
				return
			}
			p.input("answered", x.transit()+delay, func() { end(resp, hello, nil) })
		})
	})
}

// copyOf returns a copy made by encoding and decoding, so that two processes share
// no memory.
func copyOf[T any](v T) T {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // plain data can always be encoded
	}
	var out T
	if err := json.Unmarshal(b, &out); err != nil {
		panic(err) // it was just encoded
	}
	return out
}
