package member

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/replicated"
)

// View is an immutable description of the node. A new one is published at each tick, and
// when something changes that other goroutines act on.
type View struct {
	Stage         wire.Stage
	Status        cluster.Status
	Membership    replicated.Membership // without Outcomes
	Why           []event.Reason        // what the node or its cluster waits for
	OtherClusters []string              // addresses of members of other clusters with the same name; Why explains them
	SnapshotErr   error                 // why no snapshot could be taken
	SnapshotTime  time.Duration         // how long the node has been taking a snapshot; 0 if it takes none
	Election      reach.Election        // set for members only
	CutOff        bool                  // see [replica.Replica.CutOff]
	Duplicate     *wire.Duplicate       // see [State.Duplicate]
	AboutToRefuse bool                  // AboutToFound, but the node will stop with ErrConfig instead
	AboutToFound  bool                  // see [formation.Formation.AboutToFound]
	TokenOnly     bool                  // see [State.TokenOnly]
	Unlisted      bool                  // see [replica.Replica.Unlisted]; Membership is then from the response to the join

	Safeguards cluster.Safeguards // of Membership, without the keyring

	cfg        *Config
	pinned     cluster.ClusterID // see [formation.Formation.Pinned]
	backup     string            // see [wire.Hello.Backup]
	origin     replicated.Origin // of that backup
	peerAddrs  map[cluster.NodeID]string
	known      runsByID
	log        wire.LogSummary
	diverged   wire.Divergence    // see State
	required   cluster.Features   // State.Features without those that every peer supports
	reformedBy cluster.NodeID     // the member around which the cluster was last re-formed
	kept       replicated.KeptLog // see [replicated.Rejoin]

	invited announcedNode // see announcements.prepareInvitation
}

func (v *View) run() wire.Run { return wire.Run{Epoch: v.cfg.Epoch, Boot: v.cfg.Boots[0]} }

// InCluster reports whether the node is a member of a cluster.
func (v *View) InCluster() bool { return v.Stage == wire.InCluster }

func (v *View) isMember(id cluster.NodeID) bool {
	_, ok := v.Membership.Member(id)
	return ok
}

func (v *View) leaving(id cluster.NodeID) bool {
	return slices.ContainsFunc(v.Membership.Leaving, func(m cluster.Member) bool { return m.ID == id })
}

// Addr returns the last known peer address of a member.
func (v *View) Addr(m cluster.Member) string { return cmp.Or(v.peerAddrs[m.ID], m.PeerAddr) }

// Name returns the name of a member, or its ID if the name is unknown.
func (v *View) Name(id cluster.NodeID) string {
	if m, ok := v.Membership.Member(id); ok {
		return m.Name
	}
	return id.String()
}

func (m *Member) newView() *View {
	v := &View{cfg: &m.cfg, Stage: cmp.Or(m.state.Stage, wire.Blank), SnapshotErr: m.Snapshots.err}
	v.Status = cluster.Status{Self: m.cfg.Self.Member(0), State: "forming"}
	v.Membership = m.Membership()
	v.Safeguards = membership.Safeguards(&v.Membership)
	v.Membership.Outcomes = nil
	m.cfg.Hold.update(m.formation)
	if m.formation != nil {
		v.Stage = m.formation.Stage()
		v.Why, v.pinned, v.AboutToFound = m.formation.Why(), m.formation.Pinned(), m.formation.AboutToFound()
		v.AboutToRefuse = v.AboutToFound && m.formation.Forbidden()
	}
	if m.rep != nil {
		v.Status = m.rep.Status()
		v.Status.Removed = v.Membership.Removed
		v.Why = slices.Concat(m.Snapshots.retention.why(), m.reform.why(), m.others.whyFoundedAgain(&v.Membership),
			m.others.why(), m.rep.Why(), m.approvals.why(&v.Membership))
		v.Election = m.rep.Election()
		if v.log, v.diverged = m.rep.LogSummary(), m.state.Diverged; v.halted() {
			v.Why = m.divergence.why()
		}
		v.OtherClusters = m.others.addrs()
		v.CutOff = m.rep.CutOff()
		if m.state.IsDuplicate() {
			v.Duplicate = m.state.Duplicate
		}
		v.peerAddrs, v.known = maps.Clone(m.addrs.fromHellos), m.runs.known
		if v.Unlisted = m.rep.Unlisted(); v.Unlisted {
			v.Status.Members = nil
			for _, mem := range v.Membership.Members {
				v.Status.Members = append(v.Status.Members, cluster.MemberStatus{Member: mem})
			}
		}
	}
	v.Status.Cluster, v.Status.ClusterID, v.Status.Stage = m.cfg.Cluster, m.state.ClusterID, string(v.Stage)
	v.Status.Generation, v.reformedBy, v.kept = m.state.generation(&v.Membership)
	v.Status.Features = v.Membership.Features
	v.required, v.invited = m.state.Features.Without(wire.LibraryFeatures), m.announced.invited
	v.Status.OldestRelease = max(clusterversion.Of(v.required), clusterversion.Of(v.Status.Features)).Release()
	v.backup, v.origin, v.TokenOnly = m.state.Backup, m.state.origin(), m.state.TokenOnly()
	if m.disk.Log != nil {
		v.Status.LogBytes = m.disk.Log.Size()
	}
	if m.Snapshots.taking {
		v.SnapshotTime = time.Duration(m.ticks-m.Snapshots.began) * m.cfg.Heartbeat
	}
	return v
}
