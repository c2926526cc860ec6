package sim

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

// link is the simulated connection on which a process sends messages to one peer. It reconnects automatically.
type link struct {
	x           *network
	from        *process
	to          cluster.NodeID
	addr        string
	far         *process   // nil if not connected
	hello       wire.Hello // the handshake message that has opened the connection
	dialing     bool
	dying       bool // the connection will break
	gone        bool
	backoff     instant
	brokeAt     instant  // when the last connection ended; 0 if there was none
	refused     bool     // the member was told that the last dial was refused
	queue       []packet // packets to send once connected
	last        instant  // when the last packet arrives, to keep the order
	lastRefusal string   // the last refusal that was reported
}

// packet is a batch of messages.
type packet struct {
	bytes     []byte
	clusterID cluster.ClusterID // of the sender
	at        instant
}

// These queue limits and timeouts of a simulated connection follow those of package transport.
const (
	maxQueue    = 500
	maxQueueAge = 10 * second
	idleTimeout = 5 * second
	firstPause  = 100 * millisecond
	lastPause   = 2 * second
	absentPause = 250 * millisecond
	redialPause = election / 50
	redialTime  = 2 * election
)

func (x *network) link(p *process, to cluster.NodeID, addr string) *link {
	l := &link{x: x, from: p, to: to, addr: addr}
	l.dial(0)
	return l
}

// drop closes the link for good.
func (l *link) drop() {
	l.end(wire.PeerHungUp)
	l.gone, l.queue = true, nil
}

// end closes the current connection, if any. The peer notices after the packets in flight have arrived or, if it is
// unreachable, after its idle timeout.
func (l *link) end(e wire.LinkEvent) {
	x, far := l.x, l.far
	if far == nil {
		return
	}
	l.far, l.brokeAt = nil, x.w.now
	if from := l.from.node; e == wire.PeerTimedOut || from.poweredOff || !x.passes(from.host, far.node.host) {
		far.tellLink(l.from.self.NodeID, wire.PeerTimedOut, idleTimeout)
		return
	}
	far.tellLink(l.from.self.NodeID, e, max(l.last-x.w.now, x.transit()))
}

// Send implements member.Network.
func (p *process) Send(to cluster.NodeID, b *wire.Batch) {
	p.checkPreVotes(b)
	p.send(to, b)
}

// send checks a batch of messages against the invariants, and sends it to a peer. Both the member and its log writer
// call send.
func (p *process) send(to cluster.NodeID, b *wire.Batch) {
	l := p.links[to]
	if !p.alive() {
		return
	}
	if l == nil {
		p.input("unreachable", 0, func() { p.m.Unreachable(to) })
		return
	}
	for _, x := range b.Raft {
		if leads := x.GetType() == raftpb.MsgApp || x.GetType() == raftpb.MsgHeartbeat; leads && x.GetCommit() > p.progress.committed {
			p.node.w.fail("%s tells %s that %d is committed, and shows that %d is", p, to, x.GetCommit(), p.progress.committed)
		}
		p.checkSent(x)
		if p.node.w.checker.witnesses[to] {
			p.node.w.checker.checkWitnessGets(p, x)
		}
	}
	if p.node.w.plan.batches && len(b.Forwards) > 1 { // the transport may send each in a separate frame
		p.send(to, &wire.Batch{Forwards: b.Forwards[:1]})
		rest := *b
		rest.Forwards = b.Forwards[1:]
		p.send(to, &rest)
		return
	}
	enc, err := wire.AppendBatch(nil, b)
	if err != nil {
		p.node.w.fail("%s: encode a batch: %v", p, err)
		return
	}
	l.send(packet{enc, p.view.Status.ClusterID, p.node.w.now})
}

func (l *link) send(k packet) {
	if l.far != nil {
		l.transmit(k)
		return
	}
	if len(l.queue) >= maxQueue {
		l.reportUnreachable()
		return
	}
	l.queue = append(l.queue, k)
	l.dial(l.x.transit())
}

// dial tries to connect to the peer after the delay d.
func (l *link) dial(d instant) {
	if l.dialing || l.gone || l.far != nil {
		return
	}
	l.dialing = true
	l.x.w.schedule(d+l.x.transit(), "dial", l.from, func() {
		l.dialing = false
		if l.gone {
			return
		}
		far, _, err := l.x.greet(l.from, l.addr, l.to, wire.ForMessages)
		if err != nil {
			l.failed(err)
			return
		}
		l.far, l.hello, l.backoff, l.lastRefusal, l.dying = far, l.from.view.Hello(), 0, "", false
		l.refused = false
		l.from.tellLink(l.to, wire.DialAnswered, 0)
		far.tellLink(l.from.self.NodeID, wire.PeerConnected, 0)
		queue := l.queue
		l.queue = nil
		for _, k := range queue {
			l.transmit(k)
		}
		// Make the peer dial back at once, as the real transport does.
		if back := far.links[l.from.self.NodeID]; back != nil && back.far == nil {
			back.dial(0)
		}
	})
}

// failed handles a failed attempt to connect.
func (l *link) failed(err error) {
	var refusal *wire.Refusal
	var own *ownRefusal
	if errors.As(err, &refusal) && !errors.As(err, &own) && refusal.Error() != l.lastRefusal {
		l.lastRefusal = refusal.Error()
		l.from.input("refused", 0, func() {
			if !refusal.Code.Temporary() {
				l.from.m.Refused(refusal)
			}
		})
	}
	for len(l.queue) > 0 && l.queue[0].at < l.x.w.now-maxQueueAge {
		l.queue = l.queue[1:]
	}
	if l.x.refuses(l.from, l.addr) {
		if !l.refused {
			l.refused = true
			l.from.tellLink(l.to, wire.DialRefused, 0)
		}
		if l.brokeAt > 0 && l.x.w.now-l.brokeAt < redialTime {
			l.dial(redialPause)
			return
		}
	}
	if len(l.queue) > 0 {
		l.reportUnreachable()
	}
	l.backoff = wait.Backoff(l.backoff, firstPause, lastPause)
	pause := l.backoff
	if l.x.refuses(l.from, l.addr) {
		pause = min(pause, absentPause)
	}
	l.dial(pause)
}

// reportUnreachable tells the member that messages to the peer were lost.
func (l *link) reportUnreachable() {
	l.from.input("unreachable", 0, func() { l.from.m.Unreachable(l.to) })
}

// breakSoon breaks the connection after d, unless the peer can be reached again by
// then.
func (l *link) breakSoon(d instant) {
	if l.dying || l.gone {
		return
	}
	l.dying = true
	far := l.far
	l.x.w.schedule(d, "break", l.from, func() {
		l.dying = false
		if l.gone || l.far != far || far == nil {
			return
		}
		if !far.dead && l.x.at(l.from, l.addr) == far {
			return // reachable again in time
		}
		l.disconnect(wire.PeerTimedOut)
	})
}

// disconnect breaks the connection, reports the peer as unreachable, and dials again. The peer sees the event e.
func (l *link) disconnect(e wire.LinkEvent) {
	l.end(e)
	l.reportUnreachable()
	l.dial(0)
}

// transmit sends a packet. The packet may be lost, arrive twice or overtake others.
// TCP doesn't do that, but members must cope with it.
func (l *link) transmit(k packet) {
	x, far := l.x, l.far
	lost := far.dead || !x.passes(l.from.node.host, far.node.host) || x.blocked[[2]string{l.from.node.host, far.node.host}]
	if lost || !x.passes(far.node.host, l.from.node.host) {
		l.breakSoon(idleTimeout/10 + instant(x.rng.Int64N(int64(idleTimeout))))
	}
	if lost || x.chance(x.loss) {
		x.w.saw(messageLost)
		return
	}
	at := x.w.now + x.transit() + x.distant[l.from.node.host] + x.distant[far.node.host] + x.w.linkDelay(l.from.node, far.node)
	if !x.chance(x.reorder) {
		at = max(at, l.last)
		l.last = at
	}
	l.arrive(far, k, at-x.w.now)
	if x.chance(x.twice) {
		x.w.saw(messageTwice)
		l.arrive(far, k, at-x.w.now+x.transit()+instant(x.rng.Int64N(int64(second))))
	}
}

// traceBatch writes the Raft messages in b to the simulation's transcript, and passes them to the test hook
// w.onMessage.
func (w *World) traceBatch(from, to string, b *wire.Batch) {
	for _, m := range b.Raft {
		if w.onMessage != nil {
			w.onMessage(from, to, m)
		}
		if w.transcript.out != nil {
			w.trace("%s to %s: %s", from, to, raft.DescribeMessage(m, nil))
		}
	}
}

func (l *link) arrive(far *process, k packet, d instant) {
	from, to, hello := l.from.self, l.to, l.hello
	far.input("message", d, func() {
		if far.view.RecheckPeer(hello) != nil {
			if l.far == far {
				l.disconnect(wire.PeerHungUp)
			}
			return
		}
		l.x.w.checker.arrived(far, from, to, k.clusterID, hello.Generation)
		b, err := wire.DecodeBatch(k.bytes)
		if err != nil {
			l.x.w.fail("%s: decode a batch: %v", far, err)
			return
		}
		if l.x.noAppends[far.node.host] {
			b.Raft = slices.DeleteFunc(b.Raft, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp })
		}
		far.noteResponses(from.NodeID, b)
		l.x.w.traceBatch(from.Name, far.node.host, b)
		far.m.Messages(from.NodeID, b)
		far.noteLeader(l.from, hello, b)
	})
}
