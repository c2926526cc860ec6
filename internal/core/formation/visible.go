package formation

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// dynamicProblemWith returns the reason why p can't found a cluster with this node in Dynamic mode, or noProblem.
func (f *Formation) dynamicProblemWith(p *peer) problem {
	switch {
	case p.hasEvidence:
		return whyPeerHasEvidence
	case p.hello.Expect == f.cfg.Expect:
		return noProblem
	case p.hello.Expect == 0 && len(p.hello.Seeds) == 0:
		return whyJoins
	}
	return whyExpectDiffers
}

// eligible returns the other nodes that respond and could found a cluster with this node,
// sorted by data directory ID and without duplicates.
func (f *Formation) eligible() []*peer {
	var eligible []*peer
	for p := range f.allPeers() {
		if p.self || f.problemWith(p) != noProblem || p.hello.Stage == wire.InCluster {
			continue
		}
		same := func(o *peer) bool { return o.hello.Self.Incarnation == p.hello.Self.Incarnation }
		switch k := slices.IndexFunc(eligible, same); {
		case k < 0:
			eligible = append(eligible, p)
		case p.addr == p.hello.Self.PeerAddr:
			eligible[k] = p // prefer the address that the node itself advertises
		}
	}
	slices.SortFunc(eligible, func(a, b *peer) int { return a.hello.Self.Incarnation.Compare(b.hello.Self.Incarnation) })
	return eligible
}

// visible returns the sorted data directory IDs of all nodes known to be available as
// founders: this node, the given peers, and the nodes that those peers report they can
// reach.
func (f *Formation) visible(eligible []*peer) []cluster.Incarnation {
	all := []cluster.Incarnation{f.cfg.Self.Incarnation}
	for _, p := range eligible {
		// Nodes that only a peer can reach count too, because they could form a second group of founders.
		all = append(append(all, p.hello.Self.Incarnation), p.sees...)
	}
	slices.SortFunc(all, cluster.Incarnation.Compare)
	return slices.Compact(all)
}

// visibleChanged reports whether the set of possible founders (see [Formation.visible]) has
// changed since the last call. It returns false unless the mode is Dynamic.
func (f *Formation) visibleChanged() bool {
	if f.cfg.Mode != Dynamic {
		return false
	}
	now := f.visible(f.eligible())
	if slices.Equal(now, f.lastVisible) {
		return false
	}
	f.lastVisible = now
	return true
}

// findAccepted returns an eligible peer that has accepted a proposal to found a
// cluster, or nil.
func findAccepted(eligible []*peer) *peer {
	k := slices.IndexFunc(eligible, func(p *peer) bool { return p.hello.Stage == wire.Accepted })
	if k < 0 {
		return nil
	}
	return eligible[k]
}
