package formation

import (
	"slices"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// A new node may be a member that has lost its disk, so before founding a cluster it waits for other members to dial
// it. In Single mode, this is the only way to find them. If the node advertises a host name, they can't connect until
// that name resolves. So the node probes its own address, and extends the wait until a probe succeeds.

const (
	// maxNameWait limits how long a node waits for its own host name to resolve. In many single-node setups, it never
	// resolves. A name in the node's own /etc/hosts, as in a Kubernetes pod, resolves at once, even if the other
	// members can't resolve it yet.
	maxNameWait = 15 * time.Second
	// lateNameWait is how much longer a node waits to be dialled if its host name did not resolve at first. The other
	// members may have cached the failed lookup: Go caches the hosts file for five seconds.
	lateNameWait = 7 * time.Second
)

// beginListening sets how long this node waits for an existing cluster to dial it; see Config.ListenTicks.
func (f *Formation) beginListening() {
	f.listenUntil = f.cfg.ListenTicks
	if f.cfg.Mode != Single {
		f.listenUntil /= 2 // every founder listens, and one that is dialled stops the founding
	} else if f.listens() && f.cfg.HasHostName {
		f.peers = []peer{{addr: f.cfg.Self.PeerAddr, seed: true}}
		f.listenUntil = max(f.listenUntil, f.ticksIn(maxNameWait))
	}
}

// isOwnName reports whether p stands for this node's own host name, which the node probes in Single mode.
func (f *Formation) isOwnName(p *peer) bool { return f.cfg.Mode == Single && p.seed }

// ownNameReached stops probing the address p, because a probe has shown that p leads to this node itself.
func (f *Formation) ownNameReached(p *peer) {
	f.listenUntil = f.cfg.ListenTicks
	if p.err != "" || f.ticks >= f.cfg.ListenTicks {
		f.listenUntil = f.ticks + max(f.cfg.ListenTicks, f.ticksIn(lateNameWait))
	}
	i, _ := slices.BinarySearchFunc(f.peers, p.addr, compareAddr)
	f.peers = slices.Delete(f.peers, i, i+1)
	f.proceed()
}

// listens reports whether this node still delays founding, to give the members of an existing cluster time to dial it.
func (f *Formation) listens() bool {
	return f.ticks < f.listenUntil && f.d.Backup == "" && f.d.Stage != wire.Accepted
}

// AboutToFound reports whether this node will soon found a cluster alone, or refuse to, unless a member dials it.
func (f *Formation) AboutToFound() bool {
	return !f.done && f.cfg.Mode == Single && (f.listens() || f.refuses) &&
		!f.hasEvidence() && !f.pinned() && f.awaitedRestored() == nil
}

// explainListening explains why this node hasn't founded a cluster on its own yet: it is giving an existing cluster
// time to dial it.
func (f *Formation) explainListening() event.Reason {
	if p := f.findPeer(f.isOwnName); p != nil && p.err != "" {
		return diagnose.WaitingForOwnName(p.addr, p.err, f.duration(f.listenUntil-f.ticks))
	}
	return diagnose.WaitingForMembers()
}
