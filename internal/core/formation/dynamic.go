package formation

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// dynamicFounders selects the cluster's founders in Dynamic mode, or returns the problems that prevent founding. If
// this node has accepted a founding proposal, it sticks to those founders (see acceptedFounders). Otherwise, if a peer
// has accepted one, dynamicFounders returns a problem to make this node wait.
func (f *Formation) dynamicFounders() (_ []founder, problems []event.Reason) {
	// 1. The accepted genesis record may have founded a cluster, so this node must not pick other founders.
	eligible := f.eligible()
	if f.accepted != nil {
		return f.acceptedFounders(eligible)
	}

	// 2. A peer blocks the founding if it has not responded yet, expects a different number of founders, or has a pin
	// file or other evidence of an existing cluster.
	for p := range f.allPeers() {
		switch kind := f.problemWith(p); {
		case p.self:
		case p.unanswered():
			// Wait for the result of the first Probe, because the node at this address may be a member of a cluster.
			problems = append(problems, f.explain(whyFirstAnswer, p))
		case kind == whyExpectDiffers, kind == whyPeerPinned, kind == whyPeerHasEvidence:
			problems = append(problems, f.explain(kind, p))
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}

	// 3. Wait for a peer that has accepted a proposal, and for the right number of candidates.
	switch accepted, n := findAccepted(eligible), len(f.visible(eligible)); {
	case accepted != nil:
		return nil, []event.Reason{accepted.about(diagnose.WaitingForHolder(accepted.describe()))}
	case n >= 2*f.cfg.Expect:
		// Refuse to found with 2*Expect or more candidates: two disjoint groups could each found a cluster.
		return nil, []event.Reason{diagnose.TooManyEligible(n, f.cfg.Expect, f.listVisible(eligible, n), 2*f.cfg.Expect, n/2+1)}
	case len(eligible)+1 < f.cfg.Expect:
		return nil, f.explainTooFew(eligible)
	}

	// 4. Wait even though there are enough founders: the unresponsive addresses may belong to an existing cluster.
	for p := range f.allPeers() {
		if f.awaited(p) {
			problems = append(problems, f.explain(whySilent, p))
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}

	// 5. Pick founders that can all reach each other.
	picked := f.pickFounders(eligible)
	switch {
	case picked == nil:
		return nil, f.notMutuallyVisible(eligible)
	case !slices.ContainsFunc(picked, func(x founder) bool { return sameIncarnation(x.id, f.cfg.Self) }):
		return nil, []event.Reason{f.find(picked[0].addr).about(diagnose.OthersFound(names(identities(picked))))}
	}
	return f.checkDistinct(picked, nil)
}

// notMutuallyVisible explains why too few eligible nodes can reach each other. If some peers have only just appeared,
// it returns a reason to wait for each. Otherwise it says which nodes can't reach each other.
func (f *Formation) notMutuallyVisible(eligible []*peer) []event.Reason {
	var problems []event.Reason
	for _, p := range eligible {
		if p.sinceChange < retryTicks {
			problems = append(problems, f.explain(whyFirstAnswer, p))
		}
	}
	if len(problems) == 0 {
		return []event.Reason{diagnose.NotMutuallyVisible(f.cfg.Expect, f.listNotVisible(eligible))}
	}
	return problems
}

// explainTooFew explains that fewer than Config.Expect nodes are eligible, and why each of the other peers is not.
func (f *Formation) explainTooFew(eligible []*peer) (problems []event.Reason) {
	for p := range f.allPeers() {
		if kind := f.problemWith(p); kind != noProblem { // never this node itself
			problems = append(problems, f.explain(kind, p))
		}
	}
	return append(problems, diagnose.TooFewEligible(len(eligible)+1, f.cfg.Expect, f.listVisible(eligible, 0)))
}

func (f *Formation) selfFounder() founder { return founder{addr: f.cfg.Self.PeerAddr, id: f.cfg.Self} }

// pickFounders returns Config.Expect nodes that can all reach each other, or nil if it
// finds no such set. It goes through the nodes in the order of their data directory IDs,
// and adds each node that reaches, and is reached by, all those picked before. If that
// doesn't yield enough nodes, it starts again from the next node.
func (f *Formation) pickFounders(eligible []*peer) []founder {
	all := []founder{f.selfFounder()}
	for _, p := range eligible {
		all = append(all, founder{addr: p.addr, id: p.hello.Self})
	}
	slices.SortFunc(all, func(a, b founder) int { return a.id.Incarnation.Compare(b.id.Incarnation) })
	sees := func(a, b founder) bool {
		if sameIncarnation(a.id, f.cfg.Self) {
			return true // eligible holds only peers that this node sees
		}
		return slices.Contains(f.find(a.addr).sees, b.id.Incarnation)
	}
	for len(all) >= f.cfg.Expect {
		var picked []founder
		for _, x := range all {
			if !slices.ContainsFunc(picked, func(y founder) bool { return !sees(x, y) || !sees(y, x) }) {
				picked = append(picked, x)
			}
			if len(picked) == f.cfg.Expect {
				return picked
			}
		}
		all = all[1:]
	}
	return nil
}

// acceptedFounders returns the founders named in this node's accepted founding
// proposal, or the problems that make them unavailable. A founder that doesn't respond
// is replaced by the node that now responds at its address.
func (f *Formation) acceptedFounders(eligible []*peer) ([]founder, []event.Reason) {
	var founders []founder
	var problems []event.Reason
	for _, old := range f.accepted.Founders {
		if sameIncarnation(old, f.cfg.Self) {
			founders = append(founders, f.selfFounder())
			continue
		}
		p := f.find(old.PeerAddr)
		if k := slices.IndexFunc(eligible, func(p *peer) bool { return sameIncarnation(p.hello.Self, old) }); k >= 0 {
			p = eligible[k]
		}
		if p == nil || p.self || f.problemWith(p) != noProblem {
			problems = append(problems, diagnose.About(old.NodeID, old.PeerAddr, f.explainCoFounder(old, p)))
			continue
		}
		founders = append(founders, founder{addr: p.addr, id: p.hello.Self})
	}
	return f.checkDistinct(founders, problems)
}

// checkDistinct checks that no two founders share an identity, name or address, and appends any conflicts to problems.
// If that list is then empty, it returns the founders sorted by data directory ID. Otherwise it returns only the
// problems.
func (f *Formation) checkDistinct(founders []founder, problems []event.Reason) ([]founder, []event.Reason) {
	for i, x := range founders {
		if why := findConflict(x, founders[:i]); why != nil {
			why.Addr = x.addr // f.peers may lack this node's own address
			problems = append(problems, f.find(x.addr).about(*why))
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}
	if len(wire.FirstVoters(identities(founders))) == 0 {
		return nil, []event.Reason{diagnose.NoDataFounder(names(identities(founders)))}
	}
	slices.SortFunc(founders, func(a, b founder) int { return a.id.Incarnation.Compare(b.id.Incarnation) })
	return founders, nil
}

// checkFounders checks the founders listed in a Prepare request in Dynamic mode. It returns
// a refusal code and an explanation, or empty strings if this node may promise the ballot.
//
// The list must have Config.Expect founders, all reachable from this node. Further checks
// guard against starting a second cluster: for example, fewer than twice that many nodes
// may be waiting to found one. These checks are skipped if a listed founder has already
// accepted a proposal, so that a founding in progress can finish.
func (f *Formation) checkFounders(founders []wire.Identity) (code, why string) {
	if len(founders) != f.cfg.Expect {
		return codeExpect, f.describeFounding()
	}
	eligible := f.eligible()
	accepted := f.d.Stage == wire.Accepted
	for _, x := range founders {
		if sameIncarnation(x, f.cfg.Self) {
			continue
		}
		k := slices.IndexFunc(eligible, func(p *peer) bool { return sameIncarnation(p.hello.Self, x) })
		if k < 0 {
			return codeUnseen, fmt.Sprintf("this node can't reach %s at %s", x.Name, x.PeerAddr)
		}
		accepted = accepted || eligible[k].hello.Stage == wire.Accepted
	}
	if accepted {
		return "", ""
	}
	// The coordinator has made the following checks too, but it may not reach all the nodes that this founder
	// reaches.
	if p := f.findPeer(func(p *peer) bool { return f.problemWith(p) == whyExpectDiffers }); p != nil {
		return codeExpect, f.explain(whyExpectDiffers, p).Text
	}
	if p := f.findPeer(func(p *peer) bool { return f.problemWith(p) == whyPeerPinned }); p != nil {
		return codePinned, f.explain(whyPeerPinned, p).Text
	}
	if p := f.findPeer(func(p *peer) bool { return f.problemWith(p) == whyPeerHasEvidence }); p != nil {
		return codeCluster, f.explain(whyPeerHasEvidence, p).Text
	}
	if p := findAccepted(eligible); p != nil {
		return codeAcceptedElsewhere, fmt.Sprintf("%s has agreed to found a cluster with other nodes", p.describe())
	}
	if n := len(f.visible(eligible)); n >= 2*f.cfg.Expect {
		return codeTooMany, fmt.Sprintf("%d nodes want to found a cluster of %d, which could lead to two clusters", n, f.cfg.Expect)
	}
	if p := f.findPeer(func(p *peer) bool { return f.awaited(p) || f.listed(p) && p.unanswered() }); p != nil {
		return codeCluster, f.explain(whySilent, p).Text
	}
	return "", ""
}

func sameIncarnation(a, b wire.Identity) bool { return a.Incarnation == b.Incarnation }
