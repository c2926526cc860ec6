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
	"github.com/musterhq/muster/internal/replicated"
)

// otherClusters tracks clusters that have this cluster's name but a different ID. Members that lose their disks can
// found such a duplicate by mistake. If this cluster is the duplicate, otherClusters halts this member.
type otherClusters struct {
	*shared
	caller     *caller
	divergence *divergence

	members []otherMember // oldest first
}

// otherMember is a member of a different cluster with the same cluster name. The two clusters reject each other because
// their IDs differ. Both report the conflict, since the operator probably intended a single cluster.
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

// OtherClusterSeen records a node from a cluster with the same name as this one, but a different ID.
func (m *Member) OtherClusterSeen(self wire.Identity, id cluster.ClusterID) {
	m.others.record(self, id)
}

// record implements [Member.OtherClusterSeen].
func (c *otherClusters) record(self wire.Identity, id cluster.ClusterID) {
	if c.failed || c.rep == nil || id.IsZero() || id == c.state.ClusterID {
		return
	}
	seen := otherMember{self: self, cluster: id, responds: true, met: c.ticks}
	if k := slices.IndexFunc(c.members, seen.same); k >= 0 {
		o := &c.members[k]
		news := !o.responds
		o.self, o.responds, o.met = self, true, c.ticks
		if news {
			c.publish()
		}
		return
	}
	if len(c.members) == maxOtherMembers {
		c.members = c.members[1:]
	}
	c.members = append(c.members, seen)
	c.emit(event.TwoClusters{Name: c.cfg.Cluster, Cluster: c.state.ClusterID, Other: id, Peer: self.NodeID, Addr: self.PeerAddr})
}

// expectedBy reports whether this node was a member of the peer's cluster before it lost its disk. In that case the
// cluster lists this node's name and address under a different ID. The caller must have checked the peer's credentials
// and cluster name.
//
// If the peer sends no name, only the address is compared.
func (v *View) expectedBy(peer wire.Hello) bool {
	self := v.cfg.Self
	otherCredentials := len(peer.Token) > 0 && len(v.cfg.Tokens) == 0 && peer.Issuer == ""
	// The name must match too. A node that has only inherited a member's address must not join that member's cluster.
	return peer.To != 0 && peer.To != self.NodeID && cmp.Or(peer.ToName, self.Name) == self.Name && !otherCredentials &&
		peer.Stage == wire.InCluster && peer.ClusterID != v.Status.ClusterID
}

// handleExpected handles a peer whose cluster differs from this node's, yet lists a member with this node's name and
// address (but another disk). It reports the conflict, and halts this member if the local cluster was founded by
// mistake.
func (c *otherClusters) handleExpected(peer wire.Hello) {
	c.record(peer.Self, peer.ClusterID)
	k := slices.IndexFunc(c.members, otherMember{self: peer.Self, cluster: peer.ClusterID}.same)
	if k < 0 {
		return
	}
	if o := &c.members[k]; !o.expects {
		o.expects = true
		// Probe the peer so that it reports the conflict too. Refusing it is not enough: it ignores repeated refusals.
		c.caller.probe(peer.Self.PeerAddr, 0, CallTimeout, func(wire.Hello, error) {})
	}
	// Decide which cluster was founded by mistake after a disk wipe. The wiped node has the newer data directory, so
	// blame this cluster only if this node founded it and the peer's directory is at least as old.
	replaced := c.foundedHere() && !peer.Younger
	// This cluster duplicates the peer's, so halt it. Make an exception if this cluster has several voters and the
	// original has no leader: the operator may have abandoned the original on purpose.
	if replaced && (peer.HasLeader || len(c.view.Membership.Voters()) <= 1) {
		c.haltDuplicate(&wire.Duplicate{Founder: c.cfg.Self.Name, Peer: peer.Self, Cluster: peer.ClusterID})
	}
}

// learnsOfDuplicate reports whether the peer's handshake brings the news that this cluster is an accidental duplicate
// of another. The original cluster dials only its own former members, which must then tell the rest.
func (v *View) learnsOfDuplicate(peer wire.Hello) bool {
	return peer.Duplicate != nil && v.Duplicate == nil && v.Lists(peer)
}

// haltDuplicate takes this member out of Raft because its cluster was founded by mistake, beside an existing cluster.
// It also tells the other members.
func (c *otherClusters) haltDuplicate(d *wire.Duplicate) {
	if c.state.Duplicate != nil {
		return
	}
	c.rep.Halt()
	// Save the reason, so that the member stays halted after a restart, even if the other cluster no longer dials it.
	next := c.state
	next.Duplicate = d
	if c.save(next) {
		c.publish()
		c.divergence.spreadEvidence()
		why := c.whyFoundedAgain(&c.view.Membership)[0]
		c.runtime.Warn(why.Text, errors.New(why.WayOut))
	}
}

// IsDuplicate reports whether the member has left Raft because its cluster was founded by mistake, beside an existing
// cluster. A forced recovery of the cluster overrides this.
func (s *State) IsDuplicate() bool { return s.Duplicate != nil && s.Generation == 0 }

// foundedHere reports whether this node, at its current address, was a founder of an initially empty cluster. Restored
// and recovered clusters don't count, because an operator chose their data.
func (c *otherClusters) foundedHere() bool {
	if !c.state.Founded || c.state.Backup != "" || c.view.Status.Generation > 0 {
		return false
	}
	g, err := wire.DecodeGenesis(c.state.Genesis)
	return err == nil && slices.ContainsFunc(g.Founders, func(f wire.Identity) bool {
		return f.NodeID == c.cfg.Self.NodeID && f.PeerAddr == c.cfg.Self.PeerAddr
	})
}

// whyFoundedAgain returns the explanation for `muster why` if this cluster was founded by mistake, beside an existing
// cluster.
func (c *otherClusters) whyFoundedAgain(all *replicated.Membership) []event.Reason {
	if !c.state.IsDuplicate() {
		return nil
	}
	d := c.state.Duplicate
	node := d.Peer.Name + " at " + d.Peer.PeerAddr
	why := diagnose.ConflictFoundedAgain(node, d.Cluster, c.cfg.Cluster)
	if len(all.Members) > 1 {
		why = diagnose.ConflictFoundedAgainSeveral(node, d.Founder, d.Cluster, c.cfg.Cluster)
	}
	return []event.Reason{diagnose.About(d.Peer.NodeID, d.Peer.PeerAddr, why)}
}

// probeAll runs on each tick, and periodically probes the known members of other clusters to see if they are still up.
// A live member rejects the probe because the cluster IDs differ, and OtherClusterSeen records that as a sign of life.
func (c *otherClusters) probeAll() {
	for _, o := range c.members {
		age := c.ticks - o.met
		if !o.responds || age == 0 || age%c.cfg.timeouts(probeRounds) != 0 {
			continue
		}
		sent := c.ticks
		c.caller.probe(o.self.PeerAddr, 0, CallTimeout, func(wire.Hello, error) {
			k := slices.IndexFunc(c.members, o.same)
			if k >= 0 && c.members[k].met < sent {
				c.members[k].responds = false
				c.members[k].expects = false
				c.publish()
			}
		})
	}
}

func (c *otherClusters) why() []event.Reason {
	others := slices.DeleteFunc(slices.Clone(c.members), func(o otherMember) bool { return !o.responds })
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
		why := diagnose.ConflictTwoClustersMember(c.cfg.Cluster, c.state.ClusterID, members, first.cluster)
		out = append(out, diagnose.About(first.self.NodeID, first.self.PeerAddr, why))
	}
	return out
}

// addrs returns the addresses of the responding nodes whose cluster has this cluster's name, but another
// ID.
func (c *otherClusters) addrs() (addrs []string) {
	for _, o := range c.members {
		if o.responds {
			addrs = append(addrs, o.self.PeerAddr)
		}
	}
	return addrs
}
