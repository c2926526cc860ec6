package member

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
)

// Hello returns the handshake message that this node sends first on each connection.
func (v *View) Hello() wire.Hello {
	h := wire.Hello{
		Protocol: wire.MinProtocol, MaxProtocol: wire.MaxProtocol, Cluster: v.Status.Cluster,
		ClusterID: v.Status.ClusterID, Generation: v.Status.Generation, ReformedBy: v.reformedBy, Kept: v.kept,
		Self: v.cfg.Self, Epoch: v.cfg.Epoch, Boots: v.cfg.Boots, Stage: v.Stage, Version: v.cfg.Version, Backup: v.backup,
		Features: v.cfg.Features, ApprovalByDefault: true, HasLeader: v.Status.Leader != 0,
		Log: v.log, Diverged: v.diverged, Duplicate: v.Duplicate, Program: v.cfg.Program, Origin: v.origin,
	}
	if h.Stage == wire.Blank || h.Stage == wire.Promised || h.Stage == wire.Accepted {
		h.ClusterID = cluster.ClusterID{}
		h.Pin = v.pinned
		switch v.cfg.Mode { // the other modes have nothing that founders must agree on
		case formation.Static:
			h.Seeds, h.Existing = v.cfg.Seeds, v.cfg.Existing
		case formation.Dynamic:
			h.Expect = v.cfg.Expect
		}
	}
	// Compute the proof of the join token last, because it covers other fields of the message.
	if len(v.cfg.Tokens) > 0 {
		h.Token = h.Proof(v.cfg.Tokens[0])
	}
	return h
}

// CheckPeer checks a peer's handshake message before anything else is read from the connection. It returns nil if the
// peer may connect. inbound is false if this node has dialled.
func (v *View) CheckPeer(peer wire.Hello, inbound bool) *wire.Refusal {
	code, why, index := v.checkPeer(peer, inbound)
	// The release is checked last, because a refusal for another cause prevents a split brain: an old member may expect
	// this node in its cluster, or must stop because the cluster was re-formed without it.
	incompatible := peer.Incompatible(v.cfg.Self.Name)
	if incompatible != "" && (code == "" || code == wire.RefusedFeature || code.Temporary()) {
		code, why = wire.RefusedProtocol, incompatible
	}
	if code == "" {
		return nil
	}
	r := &wire.Refusal{Code: code, Reason: why, Index: index, From: v.cfg.Self, Member: v.Status.ClusterID,
		Generation: v.Status.Generation, ReformedBy: v.reformedBy, Kept: v.kept}
	if code == wire.RefusedCluster && inbound {
		r.Invites = v.invitation(peer)
	}
	return r
}

// checkPeer implements CheckPeer. The first check that fails decides, and the peer acts on the refusal, so the order
// matters:
//
//  1. Credentials come before all checks whose result can halt or stop a node.
//  2. The generation (the number of recoveries from a lost quorum) comes before the logs, which differ between
//     generations by design. It also comes before removal: a member that a recovery has dropped counts as removed,
//     but must learn that its disk may hold the only copy of some writes.
//  3. The logs come before removal. The cluster may have lost writes, and replaced the only member that still has
//     them while that member was unreachable.
//
// [Member.PeerConnected] also checks the generation before the logs, or an old member could halt a recovered cluster.
func (v *View) checkPeer(peer wire.Hello, inbound bool) (code wire.RefusalCode, why string, index uint64) {
	id, self := peer.Self.NodeID, v.cfg.Self
	if peer.Self.WitnessToken != "" {
		if code, why = v.checkWitness(peer); code != "" {
			return code, why, 0
		}
	}
	needsProof := len(v.cfg.Tokens) > 0 && peer.Issuer == "" // a certificate from a token replaces the join token
	switch {
	case needsProof && len(peer.Token) == 0:
		return wire.RefusedToken, "it has no join token, but this cluster requires one", 0
	case needsProof && !peer.Proven(v.cfg.Tokens):
		return wire.RefusedToken, "its join token is not valid for this cluster", 0
	case peer.Self.Incarnation == self.Incarnation && len(v.cfg.Boots) > 0 && peer.Run() != v.run():
		return wire.RefusedCopy, fmt.Sprintf("it runs on the disk of this node, or on a copy of it: "+
			"it is %s at %s with epoch %d, this one at %s with epoch %d; stop the copy, and start it with an empty data directory",
			peer.Self.Name, peer.Self.PeerAddr, peer.Epoch, self.PeerAddr, v.cfg.Epoch), 0
	case peer.Self.Incarnation == self.Incarnation:
		return wire.RefusedSelf, "this is the same node", 0
	case peer.Cluster != v.Status.Cluster:
		return wire.RefusedCluster, fmt.Sprintf("it belongs to cluster %q, but %s belongs to %q; "+
			"check the cluster names and the addresses", peer.Cluster, self.Name, v.Status.Cluster), 0
	case peer.Program != v.cfg.Program && peer.Program != "" && v.cfg.Program != "" && (peer.ClusterID.IsZero() || !v.InCluster()):
		// Each would get commands that its state machine doesn't know.
		return wire.RefusedProgram, fmt.Sprintf("one of %s and %s is muster's etcd server, and the other is a program "+
			"with its own state machine", peer.Self.Name, self.Name), 0
	case inbound && v.InCluster() && v.expectedBy(peer):
		// The peer belongs to another cluster that lists this node as a member. Leave the refusal to the cluster ID
		// check below, which makes both sides report that two clusters exist.
	case inbound && peer.To != 0 && peer.To != self.NodeID:
		// Refuse, or the peer would mistake this node for the member that had this address before.
		return wire.RefusedNotMe, fmt.Sprintf("it expects member %s at this address, but this is %s (%s)",
			peer.To, self.Name, self.NodeID), 0
	case id != peer.Self.Incarnation.NodeID():
		// The node ID must derive from the data directory's random ID, so that a new disk can't vote as an old member.
		return wire.RefusedIncarnation, fmt.Sprintf("its ID %s doesn't match its incarnation %s", id, peer.Self.Incarnation), 0
	}
	mine, control := v.Status.ClusterID, peer.Purpose == wire.ForControl || peer.Purpose == wire.ForCallback
	if v.Stage != wire.InCluster || mine.IsZero() {
		if inbound && !control {
			return wire.RefusedNotMember, "this node is in no cluster yet", 0
		}
		return "", "", 0
	}
	if code, why = v.checkGeneration(peer); code != "" {
		return code, why, 0
	}
	if v.divergedFrom(peer) {
		if inbound && !control {
			return wire.RefusedDiverged, v.divergedText(), 0
		}
		return "", "", 0 // accept, so that the handshake shows the conflict to both sides
	}
	// Refuse a removed member, but not while the joint configuration needs its vote: the refusal makes it stop.
	if t, ok := v.Membership.Tombstone(id); ok && !v.leaving(id) {
		return wire.RefusedRemoved, fmt.Sprintf("%s (%s) was removed from this cluster at index %d", t.Name, id, t.Index), t.Index
	}
	// Refuse members of another cluster. Their logs have different entries at the same indexes and terms, which Raft
	// can't detect.
	if !peer.ClusterID.IsZero() && peer.ClusterID != mine {
		return wire.RefusedClusterID, fmt.Sprintf("it belongs to cluster %s, but %s belongs to %s; "+
			"two clusters named %q can't be merged", peer.ClusterID, self.Name, mine, v.Status.Cluster), 0
	}
	if code, why = v.checkFeatures(peer); code != "" {
		return code, why, 0
	}
	// A member that restarted at a new address might be running on a copy of its disk. Until that is ruled out, accept
	// only its control connections, on which Control serves nothing but probes.
	if code, why = v.checkRun(peer); code != "" && (code != wire.RefusedMoving || !inbound || !control) {
		return code, why, 0
	}
	switch {
	case inbound && peer.ClusterID.IsZero() && !control:
		return wire.RefusedUnknown, "it is in no cluster yet and may only ask to join", 0
	case !inbound && peer.ClusterID.IsZero() && v.isMember(id):
		return wire.RefusedNotMember, "it does not know yet that it is a member", 0
	}
	return "", "", 0
}

// Lists reports whether the peer is in the membership that this node has applied. CheckPeer also accepts unlisted
// peers, because a lagging member may not know yet that its leader has joined. An unlisted peer must not be allowed to
// get data or change the cluster.
func (v *View) Lists(peer wire.Hello) bool {
	id := peer.Self.NodeID
	return v.InCluster() && peer.ClusterID == v.Status.ClusterID && (v.isMember(id) || v.leaving(id))
}

// checkGeneration returns a refusal code and an explanation if the peer is in a
// different generation of this cluster. A new generation begins when an operator
// re-forms the cluster after losing a quorum. Two generations may have different
// entries at the same index and term, so the peer's messages must not reach raft.
func (v *View) checkGeneration(peer wire.Hello) (wire.RefusalCode, string) {
	mine := v.Status.Generation
	switch {
	case peer.ClusterID != v.Status.ClusterID || peer.Generation == mine && peer.ReformedBy == v.reformedBy:
		return "", ""
	case peer.Generation == mine:
		// An operator has recovered the cluster twice, from different survivors. Neither history supersedes the other,
		// so neither node stops.
		return wire.RefusedGenerationConflict, fmt.Sprintf("the cluster was re-formed twice as generation %d, "+
			"around member %s there and around %s here", mine, peer.ReformedBy, v.reformedBy)
	case peer.Generation < mine:
		return wire.RefusedOldGeneration, fmt.Sprintf("its data directory is from before the cluster was re-formed "+
			"(generation %d, the cluster has %d); changes that only this directory has are lost", peer.Generation, mine)
	}
	return wire.RefusedNewGeneration, fmt.Sprintf("it belongs to the re-formed cluster (generation %d), "+
		"but this node's data is from before (generation %d), so this node stops", peer.Generation, mine)
}

// IsNews reports whether the peer's handshake has new information, such as a new address or a restart, and so must be
// passed to [Member.PeerConnected]. refusal is the result of CheckPeer for that handshake.
func (v *View) IsNews(peer wire.Hello, refusal *wire.Refusal) bool {
	if refusal != nil && refusal.Code == wire.RefusedNewGeneration {
		return true
	}
	if refusal != nil && refusal.Code == wire.RefusedCluster {
		return v.mayNeedInvitation(peer)
	}
	if (refusal == nil || refusal.Code == wire.RefusedDiverged) && v.evidenceIn(peer) != nil || refusal == nil && v.learnsOfDuplicate(peer) {
		return true
	}
	if refusal != nil && (refusal.Code == wire.RefusedNotMe || refusal.Code == wire.RefusedClusterID) {
		return v.expectedBy(peer)
	}
	return (refusal == nil || refusal.Code.Temporary()) && (v.newAddress(peer) || v.newRun(peer))
}

// PeerConnected handles a handshake that carries new information; see [View.IsNews]. It records the peer's address and
// latest start, to detect a stale copy of the peer's disk later. It stops or halts this node if the cluster was
// recovered without it, if the logs conflict, or if this cluster was founded by mistake.
func (m *Member) PeerConnected(peer wire.Hello) {
	if peer.Cluster != m.cfg.Cluster && peer.ClusterID.IsZero() { // a new node that was refused for its cluster name
		if m.view.mayNeedInvitation(peer) {
			m.announced.prepareInvitation(peer.Self)
		}
		return
	}
	if m.formation != nil && m.cfg.Self.WitnessToken != "" { // a node with a witness token has no seeds
		m.Discovered(append([]string{peer.Self.PeerAddr}, m.addrs.discovered...))
	}
	if m.view.expectedBy(peer) {
		if m.formation != nil {
			m.formation.ExpectedBy(peer)
		} else {
			m.others.handleExpected(peer)
		}
		return
	}
	if m.formation != nil && m.view.newAddress(peer) {
		m.formation.PeerConnected(peer)
	}
	if m.rep == nil {
		return
	}
	switch code, why := m.view.checkGeneration(peer); code {
	case "":
	case wire.RefusedNewGeneration:
		m.endOutdated(wire.Successor{Generation: peer.Generation, ReformedBy: peer.ReformedBy, Kept: peer.Kept},
			fmt.Sprintf("%s at %s has connected: %s", peer.Self.Name, peer.Self.PeerAddr, why))
		return
	default:
		return
	}
	if logs := m.view.evidenceIn(peer); logs != nil {
		m.divergence.halt(logs...)
	}
	if m.view.learnsOfDuplicate(peer) {
		m.others.haltDuplicate(peer.Duplicate)
	}
	newAddress, newRun := m.view.newAddress(peer), m.view.newRun(peer)
	// Repeat the check on the event loop. The first check used an older View, and this member may since have seen a
	// node running on another copy of the peer's disk.
	switch code, _ := m.view.checkRun(peer); {
	case code == wire.RefusedMoving:
		m.runs.checkOldAddress(peer)
		return
	case code != "" || !newAddress && !newRun:
		return
	}
	if newAddress {
		m.addrs.record(peer.Self)
	}
	if newRun {
		if _, ranBefore := m.runs.known[peer.Self.NodeID]; ranBefore {
			m.rep.PeerRestarted(peer.Self.NodeID)
		}
		m.runs.record(peer)
	}
	m.addrs.update()
	m.publish()
}
