package formation

import (
	"slices"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// A new node may be a member that has lost its disk, so it listens for the other members before it founds a cluster.
// A node that founds alone has no address to ask, and depends on being dialled. If it advertises a host name, the
// members can't dial it before that name leads to it. So it probes its own address, and listens until that works.

const (
	// maxNameWait limits the wait for a node's own name. Many single nodes advertise a name that never resolves.
	maxNameWait = 15 * time.Second
	// lateNameWait is how long a node still listens after its name has resolved late. The members may have cached the
	// failure: Go keeps the hosts file for five seconds.
	lateNameWait = 7 * time.Second
)

// beginListening sets how long this node listens; see Config.ListenTicks.
func (f *Formation) beginListening() {
	f.listenUntil = f.cfg.ListenTicks
	if f.cfg.Mode != Single {
		f.listenUntil /= 2 // every founder listens, and one that is dialled stops the founding
	} else if f.listens() && f.cfg.HasHostName {
		f.peers = []peer{{addr: f.cfg.Self.PeerAddr, seed: true}}
		f.listenUntil = max(f.listenUntil, f.ticksIn(maxNameWait))
	}
}

// isOwnName reports whether p is the entry with which a node that founds alone probes its own address.
func (f *Formation) isOwnName(p *peer) bool { return f.cfg.Mode == Single && p.seed }

// ownNameReached ends the probes of p, this node's own address, because it leads to this node.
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

// AboutToFound reports whether this node will soon found a cluster alone, unless a member dials it.
func (f *Formation) AboutToFound() bool {
	return !f.done && f.cfg.Mode == Single && f.listens() && !f.hasEvidence() && !f.pinned()
}

// explainListening explains the wait of a node that is [Formation.AboutToFound].
func (f *Formation) explainListening() event.Reason {
	if p := f.findPeer(f.isOwnName); p != nil && p.err != "" {
		return diagnose.WaitingForOwnName(p.addr, p.err, f.duration(f.listenUntil-f.ticks))
	}
	return diagnose.WaitingForMembers()
}
