package formation

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// problem is what prevents one peer from founding a cluster with this node. [Formation.explain] has a reason for each
// value.
type problem int

const (
	noProblem problem = iota
	whyUnreachable
	whyRefuses
	whyRemoved
	whySeedsDiffer
	whyNameDiffers
	whyVersion
	whyPeerPinned

	// These problems occur only in Dynamic mode.
	whyExpectDiffers
	whyFirstAnswer
	whySilent
	whyJoins
	whyPeerHasEvidence

	// These problems occur only if a node was restored from a backup.
	whyRestoreWaits
	whyRestoreBlocked
	whyBackupsDiffer
)

// founders returns the nodes that can found a cluster now, sorted by data directory ID, or
// the problems that prevent founding.
func (f *Formation) founders() ([]founder, []event.Reason) {
	switch f.cfg.Mode {
	case Dynamic:
		return f.dynamicFounders()
	case fromBackup:
		return f.restoredFounders()
	}
	return f.staticFounders()
}

// staticFounders implements the founders method for Static mode, in which the founders
// are the nodes at the seed addresses.
func (f *Formation) staticFounders() ([]founder, []event.Reason) {
	var list []founder
	var problems []event.Reason
	met, self := 0, false
	for p := range f.allPeers() {
		if !p.seed {
			continue
		}
		if p.live || p.self {
			met++
		}
		switch kind := f.problemWith(p); {
		case p.self:
			self = true
			list = append(list, founder{addr: p.addr, id: f.cfg.Self})
		case kind != noProblem:
			// Wait indefinitely for an unresponsive seed. It may belong to an existing cluster behind a network
			// partition.
			problems = append(problems, f.explain(kind, p))
		default:
			list = append(list, founder{addr: p.addr, id: p.hello.Self})
		}
	}
	switch {
	case met == len(f.cfg.Seeds) && !self:
		problems = append(problems, diagnose.NotASeed(f.cfg.Seeds))
	case len(f.cfg.Seeds) < 2:
		problems = append(problems, diagnose.OneSeed(f.cfg.Seeds))
	}
	return f.checkDistinct(list, problems)
}

// problemWith returns the problem that prevents peer p from founding a cluster with this node, or noProblem.
func (f *Formation) problemWith(p *peer) problem {
	switch {
	case p.self:
		return noProblem
	case p.refusal != nil:
		switch p.refusal.Code {
		case wire.RefusedProtocol:
			return whyVersion
		case wire.RefusedCluster:
			return whyNameDiffers
		}
		return whyRefuses
	case !p.live:
		return whyUnreachable
	case p.hello.Cluster != f.cfg.Cluster:
		return whyNameDiffers
	case p.hello.Stage == wire.Removed:
		return whyRemoved
	case !p.hello.Pin.IsZero():
		// The peer's pin file shows that it was in a cluster before it lost its disk. That cluster may still exist.
		return whyPeerPinned
	case f.cfg.Mode == fromBackup:
		return f.restoredProblemWith(p)
	case f.cfg.Mode == Dynamic:
		return f.dynamicProblemWith(p)
	case !sameSet(f.cfg.Seeds, p.hello.Seeds), p.hello.Existing && !f.mostSeedsAreNew():
		return whySeedsDiffer
	}
	return noProblem
}

// joinsOnly reports whether this node may only join a cluster, not help found one.
//
// Config.Existing normally has that effect, because the cluster may exist even if it can't be seen, for example on
// unmounted volumes. The exception is when most seeds are configured to found a new cluster. etcd would found it
// without this node, but muster needs every seed, so the node takes part.
func (f *Formation) joinsOnly() bool {
	return f.cfg.Mode == JoinOnly || f.cfg.Mode == Static && f.cfg.Existing && f.d.Stage != wire.Accepted && !f.mostSeedsAreNew()
}

// mostSeedsAreNew reports whether a majority of the seeds are known to be configured to found this cluster, rather than
// to join an existing one.
func (f *Formation) mostSeedsAreNew() bool {
	n := 0
	for p := range f.allPeers() {
		if p.seed && (p.self && !f.cfg.Existing || !p.self && !p.hello.Existing && sameSet(f.cfg.Seeds, p.hello.Seeds)) {
			n++
		}
	}
	return n > len(f.cfg.Seeds)/2
}

// staticSeeds returns the configured seeds. In Dynamic mode they don't determine the founders, so it returns nil.
func (f *Formation) staticSeeds() []string {
	if f.cfg.Mode == Dynamic {
		return nil
	}
	return f.cfg.Seeds
}

// findConflict returns a reason if one of the other founders has the same identity, peer address or name as x, and
// nil otherwise.
func findConflict(x founder, others []founder) *event.Reason {
	for _, o := range others {
		switch {
		case o.id.Incarnation == x.id.Incarnation, o.id.NodeID == x.id.NodeID:
			// Two addresses lead to one node, or to copies of one disk. It must not count as two founders.
			return new(diagnose.SameNodeTwice(o.addr, x.addr))
		case o.id.PeerAddr == x.id.PeerAddr && x.id.PeerAddr != "":
			return new(diagnose.SameAddress(o.addr, x.addr))
		case o.id.Name == x.id.Name && x.id.Name != "":
			return new(diagnose.SameName(o.addr, x.addr))
		}
	}
	return nil
}
