package formation

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Error codes that Abandon returns in a *wire.Nack. They don't change between releases.
const (
	codeNothingAccepted = "nothing_accepted"
	codeNoFounder       = "no_such_founder"
	codeStillThere      = "still_answers"
	codeNotAllNamed     = "not_all_named"
	codeNobodyGone      = "nobody_gone"
	codeAbandoned       = "abandoned"
	codeClusterExists   = "cluster_exists"
)

// Abandon discards the genesis record (the proposed list of founders) that this node has accepted. The argument gone
// lists founders by name or incarnation. The operator confirms that these founders are permanently lost, along with
// any cluster that they founded from that genesis record.
//
// If the genesis record superseded earlier ones, the list must include their unresponsive founders too, because this
// node also forgets those records. Such a founder may only have moved, and may have founded a cluster (see
// blockingFounders).
//
// Abandon returns a *wire.Nack if a listed founder responds, if an unresponsive
// founder is not listed, or if this node has accepted no record. The code
// wire.CodeBeingAsked means that a founder is still being probed, and that the caller
// should try again.
//
// After the next Effects are saved, this node never accepts or commits the genesis record again. Founding needs every
// founder, so a founder that comes back can't found a cluster from the record. The operator must abandon the record
// at every remaining founder, because a founder that still holds it blocks any other founding (see chooseGenesis).
//
// Two clusters can result only if the operator is wrong: the listed founders did found a cluster from the genesis
// record, and a member of that cluster is still running.
func (f *Formation) Abandon(gone []string) error {
	switch {
	case f.done:
		return nack(codeNotBlank, "this node is already a member of a cluster")
	case f.genesisUnreadable():
		return nack(codeMalformed, "this node can't read the genesis that it accepted; start the version of muster that wrote it")
	case f.accepted == nil:
		return nack(codeNothingAccepted, "this node has not accepted a genesis; abandon it on the nodes that the advice names")
	}
	named, err := f.resolveNames(gone)
	if err != nil {
		return err
	}
	if err := f.checkGone(named); err != nil {
		return err
	}
	f.out.Events = append(f.out.Events, event.GenesisAbandoned{Cluster: f.acceptedID, Gone: nodeNames(named)})
	// Save the abandoned proposal's ID in the same write that drops the proposal, so that a returning founder can't get
	// it accepted again. Keep the promised ballot: delayed requests with lower ballots must still be refused.
	f.d.Abandoned = append(slices.Clone(f.d.Abandoned), f.acceptedID)
	f.d.Stage, f.d.Accepted, f.d.Genesis, f.dirty = wire.Promised, wire.Ballot{}, nil, true
	f.setAccepted()
	f.attempt, f.blocked, f.idleTicks = nil, nil, 0
	f.proceed()
	return nil
}

func nack(code, format string, args ...any) error {
	return &wire.Nack{Code: code, Reason: fmt.Sprintf(format, args...)}
}

// affectedFounders returns, without duplicates, the founders named in this node's
// accepted founding proposal and in the earlier proposals that it superseded.
func (f *Formation) affectedFounders() []wire.Identity {
	return distinct(slices.Concat(append([][]wire.Identity{f.accepted.Founders}, f.accepted.Instead...)...))
}

// distinct returns ids without duplicates. Of several entries with the same data directory
// ID (Incarnation), it keeps the first.
func distinct(ids []wire.Identity) []wire.Identity {
	var out []wire.Identity
	for _, x := range ids {
		if !slices.ContainsFunc(out, func(o wire.Identity) bool { return sameIncarnation(o, x) }) {
			out = append(out, x)
		}
	}
	return out
}

// resolveNames looks up the founders that an operator has declared lost, by name or by data directory ID (Incarnation).
// If a name matches both live and unresponsive founders, only the unresponsive ones are returned.
func (f *Formation) resolveNames(gone []string) ([]wire.Identity, error) {
	var resolved []wire.Identity
	for _, name := range gone {
		matches := slices.DeleteFunc(f.affectedFounders(), func(x wire.Identity) bool {
			return x.Name != name && x.Incarnation.String() != name
		})
		silent := slices.DeleteFunc(slices.Clone(matches), f.isLive)
		switch {
		case len(matches) == 0:
			return nil, nack(codeNoFounder, "%q is not one of the founders that this node accepted, which are %s", name, f.coFounders())
		case len(silent) == 0 && sameIncarnation(matches[0], f.cfg.Self):
			return nil, nack(codeStillThere, "%q is this node itself", name)
		case len(silent) > 0:
			matches = silent
		}
		resolved = append(resolved, matches...)
	}
	return distinct(resolved), nil
}

// livePeer returns the entry of f.peers for an address at which node x currently responds,
// or nil.
func (f *Formation) livePeer(x wire.Identity) *peer {
	return f.findPeer(func(p *peer) bool { return p.live && sameIncarnation(p.hello.Self, x) })
}

// checkGone validates the operator's list of lost founders. It returns a *wire.Nack if the list is not exactly the set
// of unresponsive founders, or if abandoning them is unsafe.
func (f *Formation) checkGone(named []wire.Identity) error {
	for _, x := range f.affectedFounders() {
		f.learn(x.PeerAddr) // the seeds may have changed since
	}
	for _, x := range f.affectedFounders() {
		if sameIncarnation(x, f.cfg.Self) {
			continue
		}
		// Wait for the result of the first probe before treating a founder as unresponsive. Otherwise a node that has
		// just started would accept any list of lost founders.
		if p := f.find(x.PeerAddr); p != nil && p.unanswered() {
			f.probeAll()
			return nack(wire.CodeBeingAsked, "this node is still checking whether %s at %s responds; try again in a few seconds",
				x.Name, x.PeerAddr)
		}
		live := f.livePeer(x)
		isNamed := slices.ContainsFunc(named, func(o wire.Identity) bool { return sameIncarnation(o, x) })
		switch {
		case isNamed && live != nil:
			return nack(codeStillThere, "%s (incarnation %s) still responds, so it is not gone", x.Name, x.Incarnation)
		case live != nil && live.inCluster(f.cfg.Cluster) && !f.accepted.Has(x.Incarnation):
			return nack(codeClusterExists, "%s (incarnation %s) is in cluster %s and was a founder in an earlier attempt, "+
				"which may have founded that cluster; start this node with an empty data directory so that it joins",
				x.Name, x.Incarnation, live.hello.ClusterID)
		case !isNamed && live == nil:
			// Any unresponsive founder may be running the cluster, so the operator must confirm that each is lost.
			return nack(codeNotAllNamed, "%s (incarnation %s) doesn't respond either but was not named; start it, "+
				"or name every founder that is gone for good", x.Name, x.Incarnation)
		}
	}
	if !slices.ContainsFunc(named, func(x wire.Identity) bool { return f.accepted.Has(x.Incarnation) }) {
		return nack(codeNobodyGone, "all founders that this node accepted respond, so founding continues without this command")
	}
	return nil
}

// abandoned reports whether an operator has discarded a founding proposal at this node
// with Abandon. raw is the proposal, an encoded [wire.Genesis].
func (f *Formation) abandoned(raw []byte) bool {
	return slices.Contains(f.d.Abandoned, wire.GenesisID(raw))
}

// memberOfAbandoned returns a peer whose cluster was founded from a proposal that this
// node has discarded with Abandon, or nil.
func (f *Formation) memberOfAbandoned() *peer {
	return f.findPeer(func(p *peer) bool {
		return p.inCluster(f.cfg.Cluster) && slices.Contains(f.d.Abandoned, p.hello.ClusterID)
	})
}

// acceptedNames returns the names of the nodes that are known to have accepted a
// proposal to found a cluster.
func (f *Formation) acceptedNames() []string {
	var names []string
	if f.d.Stage == wire.Accepted {
		names = append(names, f.cfg.Self.Name)
	}
	for p := range f.allPeers() {
		if p.live && !p.self && p.hello.Stage == wire.Accepted && p.hello.Cluster == f.cfg.Cluster {
			names = append(names, p.hello.Self.Name)
		}
	}
	return sortedSet(names)
}
