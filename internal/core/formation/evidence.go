package formation

import (
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// This file tracks indirect evidence that a cluster already exists: a member refuses this node, or dials it because the
// cluster lists the node's name at this address. With such evidence, the node may join a cluster but not found one.
//
// Evidence is kept even if its source stops responding. It is dropped only when a node responds at the source's address
// and is not in a cluster of this name. Conclusive evidence is saved in Durable.Evidence, so that it survives a
// restart. A failed TLS handshake doesn't prove that the peer is a member, so it is remembered only in memory.

// Evidence records an observation that the node at an address is, or may be, a member of an existing cluster.
type Evidence struct {
	Addr string `json:"addr"`
	Name string `json:"name,omitempty"` // of the member; "" if unknown
	// Code and Reason say why the member refused this node. Both are empty for the other kind of evidence: a member
	// dialled this node, expecting to find one of its peers.
	Code   wire.RefusalCode `json:"code,omitempty"`
	Reason string           `json:"reason,omitempty"`
}

// ExpectedBy handles a connection from a member whose cluster lists this node's name and address; h is the member's
// handshake. This node then joins that cluster. A node restored from a backup ignores the call, because it is meant to
// replace the cluster.
func (f *Formation) ExpectedBy(h wire.Hello) {
	if f.done || f.d.Backup != "" {
		return
	}
	f.learn(h.Self.PeerAddr)
	if f.evidenceAt(h.Self.PeerAddr) == nil {
		f.addEvidence(Evidence{Addr: h.Self.PeerAddr, Name: h.Self.Name}, true)
	}
	f.proceed()
}

// ExpectedInPlainText is called when this node, which requires TLS, refuses a plain-text connection from a peer that
// lists it as a member. That suggests that its cluster already exists, so the node won't found a new one. But h is not
// authenticated, so the node neither joins that cluster nor saves the evidence to disk.
func (f *Formation) ExpectedInPlainText(h wire.Hello) {
	if f.done || f.d.Backup != "" || f.evidenceAt(h.Self.PeerAddr) != nil {
		return
	}
	const reason = "it expects a member with this node's name here, but still speaks plain text; " +
		"to join it, start this node without TLS and without the cluster token"
	f.addEvidence(Evidence{Addr: h.Self.PeerAddr, Name: h.Self.Name, Code: wire.RefusedTLSExpected, Reason: reason}, false)
	f.proceed()
}

// TokenRevoked handles a connection from a member on the given host that has refused this node's cluster token as
// revoked.
func (f *Formation) TokenRevoked(host string, r *wire.Refusal) {
	if f.done || f.d.Backup != "" {
		return
	}
	f.addEvidence(Evidence{Addr: host, Code: r.Code, Reason: r.Reason}, true)
	f.proceed()
}

// recordRefusal records what a refused connection to addr reveals about whether the cluster already exists.
func (f *Formation) recordRefusal(addr string, r *wire.Refusal) {
	e := Evidence{Addr: addr, Name: r.From.Name, Code: r.Code, Reason: r.Reason}
	switch {
	case r.Code == wire.RefusedCluster:
		// The peer has a different cluster name, so it is no evidence that this node's cluster exists.
		f.dropEvidence(addr)
	case !r.Member.IsZero(), r.Revoked:
		// The refusal came from a member, so a cluster exists. Record this evidence to keep the node from founding a
		// second one. A node restored from a backup doesn't persist the evidence, because the operator could then clear
		// it only by wiping the restored data.
		f.addEvidence(e, f.d.Backup == "")
	case r.Code.TLS():
		// A failed TLS handshake is weaker evidence of a cluster than a refusal, so it must not replace other evidence.
		if f.evidenceAt(addr) == nil {
			f.addEvidence(e, false)
		}
	case r.From.NodeID != 0: // a node that is in no cluster
		f.dropEvidence(addr)
	}
}

// addEvidence records e as evidence that a cluster exists, replacing earlier evidence from the same address. If save is
// set, e is written to disk.
func (f *Formation) addEvidence(e Evidence, save bool) {
	// Evidence of an existing cluster is needed only if this node might found a second one. A JoinOnly node never
	// founds a cluster. A Static node needs a promise from every seed, and a seed that is already a member won't give
	// one.
	if f.cfg.Mode == JoinOnly || f.cfg.Mode == Static && slices.Contains(f.cfg.Seeds, e.Addr) {
		return
	}
	list := &f.unsaved
	if save {
		list = &f.d.Evidence
	}
	// Compare only the address and code. A refusal's text may change on each retry, and must not cause a disk write.
	known := slices.ContainsFunc(*list, func(o Evidence) bool { return o.Addr == e.Addr && o.Code == e.Code })
	if known || len(*list) >= maxLearned {
		return
	}
	f.dropEvidence(e.Addr)
	*list = append(slices.Clip(*list), e)
	// Save the evidence. Otherwise a restart while the members are down would let this node found a second cluster.
	f.dirty = f.dirty || save
}

// dropEvidence forgets any evidence that the node at addr is a member of a cluster.
func (f *Formation) dropEvidence(addr string) {
	at := func(e Evidence) bool { return e.Addr == addr }
	if slices.ContainsFunc(f.d.Evidence, at) {
		f.d.Evidence, f.dirty = slices.DeleteFunc(slices.Clone(f.d.Evidence), at), true
	}
	if slices.ContainsFunc(f.unsaved, at) {
		f.unsaved = slices.DeleteFunc(slices.Clone(f.unsaved), at)
	}
}

// evidenceAt returns the recorded evidence that the node at addr is a member of a cluster, or nil.
func (f *Formation) evidenceAt(addr string) *Evidence {
	for _, list := range [][]Evidence{f.d.Evidence, f.unsaved} {
		if i := slices.IndexFunc(list, func(e Evidence) bool { return e.Addr == addr }); i >= 0 {
			return &list[i]
		}
	}
	return nil
}

// hasEvidence reports whether this node has any [Evidence] that its cluster already exists.
func (f *Formation) hasEvidence() bool { return len(f.d.Evidence)+len(f.unsaved) > 0 }

// explainEvidence describes each piece of evidence that a cluster exists, as a reason why this node founds none.
func (f *Formation) explainEvidence() (reasons []event.Reason) {
	for i, e := range slices.Concat(f.d.Evidence, f.unsaved) {
		node := e.Addr
		if e.Name != "" {
			node = e.Name + " at " + e.Addr
		}
		var why event.Reason
		switch saved := i < len(f.d.Evidence); {
		case e.Code == "":
			why = diagnose.ClusterExpectsNode(node)
		case saved:
			why = diagnose.ClusterRefusesNode(node, e.Reason)
		default:
			why = diagnose.ClusterMayExist(node, e.Reason)
		}
		reasons = append(reasons, diagnose.About(0, e.Addr, why))
		// Also explain the peer's refusal, because that explanation tells the operator how to fix the cause.
		if p := f.find(e.Addr); p != nil && p.refusal != nil && !p.self {
			reasons = append(reasons, f.explain(f.problemWith(p), p))
		}
	}
	return reasons
}
