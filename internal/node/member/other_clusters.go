package member

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// otherMember is a member of another cluster that has the same name. The clusters
// refuse each other because of their IDs. But the operator probably believes that
// there is only one cluster, so both sides report the conflict.
type otherMember struct {
	self     wire.Identity
	cluster  cluster.ClusterID
	responds bool   // result of the last contact
	met      uint64 // tick of the last contact
	expects  bool   // its cluster expects this node; see handleExpected
}

const maxOtherMembers = 16

func (o otherMember) same(p otherMember) bool {
	return o.cluster == p.cluster && o.self.PeerAddr == p.self.PeerAddr
}

// InOtherCluster reports whether CheckPeer's refusal r means that the peer belongs to
// a different cluster with the same name. If so, the caller must call
// [Member.OtherClusterSeen].
func (v *View) InOtherCluster(peer wire.Hello, r *wire.Refusal) bool {
	return r != nil && r.Code == wire.RefusedClusterID && peer.Stage == wire.InCluster
}

// OtherClusterSeen records a node whose cluster has the name of this cluster, but another ID.
func (m *Member) OtherClusterSeen(self wire.Identity, id cluster.ClusterID) {
	if m.failed || m.rep == nil || id.IsZero() || id == m.state.ClusterID {
		return
	}
	seen := otherMember{self: self, cluster: id, responds: true, met: m.ticks}
	if k := slices.IndexFunc(m.runs.others, seen.same); k >= 0 {
		o := &m.runs.others[k]
		news := !o.responds
		o.self, o.responds, o.met = self, true, m.ticks
		if news {
			m.publish()
		}
		return
	}
	if len(m.runs.others) == maxOtherMembers {
		m.runs.others = m.runs.others[1:]
	}
	m.runs.others = append(m.runs.others, seen)
	m.emit(event.TwoClusters{Name: m.cfg.Cluster, Cluster: m.state.ClusterID, Other: id, Peer: self.NodeID, Addr: self.PeerAddr})
}

// expectedBy reports whether the peer has dialled this node in place of a member of another
// cluster, and that member has this node's name. This node is then that member without its
// disk. The caller must have checked the peer's credentials and cluster name.
//
// If the name is unknown, the address alone decides; see [View.MustAskForName].
func (v *View) expectedBy(peer wire.Hello) bool {
	self := v.cfg.Self
	otherCredentials := len(peer.Token) > 0 && len(v.cfg.Tokens) == 0 && peer.Issuer == ""
	// The name must match too. A node that has only inherited a member's address must not join that member's cluster.
	return peer.To != 0 && peer.To != self.NodeID && cmp.Or(peer.ToName, self.Name) == self.Name && !otherCredentials &&
		peer.Stage == wire.InCluster && peer.ClusterID != v.Status.ClusterID
}

// MustAskForName reports whether the peer has dialled a member at this node's address without saying that member's
// name, but would confirm the name in response to an [View.InvitationRequest]. That is so for release 0.3.0; earlier
// releases never tell. r is the result of CheckPeer.
func (v *View) MustAskForName(peer wire.Hello, r *wire.Refusal) bool {
	return peer.ToName == "" && peer.Features.Has(wire.FeatureJoinPolicy) &&
		r != nil && (r.Code == wire.RefusedNotMe || r.Code == wire.RefusedClusterID) && v.expectedBy(peer)
}

// InvitationRequest returns a Hello with which this node asks a member whether its cluster lists this node's name at
// this node's address. The Hello has a wrong cluster name on purpose, so every member refuses it. The refusal has
// [wire.Refusal.Invites] if this node is listed.
func (v *View) InvitationRequest() wire.Hello {
	h := v.Hello()
	h.Cluster, h.ClusterID = "(none: the node only asks whether it is expected)", cluster.ClusterID{}
	if len(v.cfg.Tokens) > 0 {
		h.Token = h.Proof(v.cfg.Tokens[0])
	}
	return h
}

// handleExpected handles a peer whose cluster lists a member with this node's name and address, but with another
// disk. A node in no cluster joins the peer's cluster. A member reports the conflict, and halts if it is the duplicate.
func (m *Member) handleExpected(peer wire.Hello) {
	if m.formation != nil {
		m.formation.ExpectedBy(peer)
		return
	}
	m.OtherClusterSeen(peer.Self, peer.ClusterID)
	k := slices.IndexFunc(m.runs.others, otherMember{self: peer.Self, cluster: peer.ClusterID}.same)
	if k < 0 {
		return
	}
	if o := &m.runs.others[k]; !o.expects {
		o.expects = true
		// Make the peer report the conflict too. It ignores a refusal that equals the previous one.
		m.call(peer.Self.PeerAddr, 0, wire.Request{Probe: &wire.Probe{}}, CallTimeout, func(wire.Response, wire.Hello, error) {})
	}
	// If the peer is younger, it is the peer's cluster that was founded on empty directories.
	replaced := m.foundedHere() && !peer.Younger
	// A cluster without a leader may have been given up on purpose, so it halts only a sole voter.
	if replaced && (peer.HasLeader || len(m.view.Membership.Voters()) <= 1) {
		m.haltDuplicate(&wire.Duplicate{Founder: m.cfg.Self.Name, Peer: peer.Self, Cluster: peer.ClusterID})
	}
}

// learnsOfDuplicate reports whether the peer tells this member that their cluster is a duplicate. The first cluster
// dials only its own former members, so the nodes that have joined the second one learn it in this way.
func (v *View) learnsOfDuplicate(peer wire.Hello) bool {
	return peer.Duplicate != nil && v.Duplicate == nil && v.Lists(peer)
}

// haltDuplicate takes this member out of Raft because its cluster is a duplicate, and tells the other members.
func (m *Member) haltDuplicate(d *wire.Duplicate) {
	if m.state.Duplicate != nil {
		return
	}
	m.rep.Halt()
	// The record keeps the member halted after a restart, and after the other cluster has stopped dialling it.
	next := m.state
	next.Duplicate = d
	if m.save(next) {
		m.publish()
		m.spreadEvidence()
		why := m.whyFoundedAgain(&m.view.Membership)[0]
		m.runtime.Warn(why.Text, errors.New(why.WayOut))
	}
}

// isDuplicate reports whether this member has halted because its cluster is a duplicate. Re-forming the cluster
// ends that.
func (m *Member) isDuplicate() bool { return m.state.Duplicate != nil && m.state.Generation == 0 }

// foundedHere reports whether this node has founded its cluster at its current address, without data.
// A restored or re-formed cluster doesn't count, because an operator has chosen its data.
func (m *Member) foundedHere() bool {
	if !m.state.Founded || m.state.Backup != "" || m.view.Status.Generation > 0 {
		return false
	}
	g, err := wire.DecodeGenesis(m.state.Genesis)
	return err == nil && slices.ContainsFunc(g.Founders, func(f wire.Identity) bool {
		return f.NodeID == m.cfg.Self.NodeID && f.PeerAddr == m.cfg.Self.PeerAddr
	})
}

// whyFoundedAgain returns a reason if this member's cluster is a duplicate.
func (m *Member) whyFoundedAgain(all *cluster.Membership) []event.Reason {
	if !m.isDuplicate() {
		return nil
	}
	d := m.state.Duplicate
	node := d.Peer.Name + " at " + d.Peer.PeerAddr
	why := diagnose.ConflictFoundedAgain(node, d.Cluster, m.cfg.Cluster)
	if len(all.Members) > 1 {
		why = diagnose.ConflictFoundedAgainSeveral(node, d.Founder, d.Cluster, m.cfg.Cluster)
	}
	return []event.Reason{diagnose.About(d.Peer.NodeID, d.Peer.PeerAddr, why)}
}

// probeOtherClusters runs at each tick, and regularly checks whether the members of
// other clusters still respond. A member that is still there refuses the probe because
// of the cluster ID, and OtherClusterSeen records that member again.
func (m *Member) probeOtherClusters() {
	for _, o := range m.runs.others {
		age := m.ticks - o.met
		if !o.responds || age == 0 || age%uint64(probeRounds*m.cfg.ElectionTicks) != 0 {
			continue
		}
		sent := m.ticks
		m.call(o.self.PeerAddr, 0, wire.Request{Probe: &wire.Probe{}}, CallTimeout, func(wire.Response, wire.Hello, error) {
			k := slices.IndexFunc(m.runs.others, o.same)
			if k >= 0 && m.runs.others[k].met < sent {
				m.runs.others[k].responds = false
				m.runs.others[k].expects = false
				m.publish()
			}
		})
	}
}

func (m *Member) whyOtherClusters() []event.Reason {
	others := slices.DeleteFunc(slices.Clone(m.runs.others), func(o otherMember) bool { return !o.responds })
	slices.SortFunc(others, func(a, b otherMember) int {
		return cmp.Or(slices.Compare(a.cluster[:], b.cluster[:]), strings.Compare(a.self.PeerAddr, b.self.PeerAddr))
	})
	var out []event.Reason
	for len(others) > 0 {
		first := others[0]
		var members []string
		for len(others) > 0 && others[0].cluster == first.cluster {
			members = append(members, fmt.Sprintf("%s at %s", others[0].self.Name, others[0].self.PeerAddr))
			others = others[1:]
		}
		slices.Sort(members)
		why := diagnose.ConflictTwoClustersMember(m.cfg.Cluster, m.state.ClusterID, members, first.cluster)
		out = append(out, diagnose.About(first.self.NodeID, first.self.PeerAddr, why))
	}
	return out
}

// otherClusterAddrs returns the addresses of the responding nodes whose cluster has this cluster's name, but another
// ID.
func (m *Member) otherClusterAddrs() (addrs []string) {
	for _, o := range m.runs.others {
		if o.responds {
			addrs = append(addrs, o.self.PeerAddr)
		}
	}
	return addrs
}
