package startup

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wording"
)

// InitialState says whether a node is started for a new cluster or for one that exists. It has no effect once the node
// is a member, or if its data directory was restored.
type InitialState string

const (
	// StateNew starts a node for a new cluster. It is recorded in the data directory, so the node stays a founder even
	// if it is restarted with StateExisting before the cluster is founded.
	StateNew InitialState = "new"
	// StateExisting keeps a node from founding a cluster with Config.Single or Config.Expect. A node that has only
	// Config.Seeds still helps found a cluster if a majority of the seeds were started without StateExisting.
	StateExisting InitialState = "existing"
)

// ErrNoStartMode means that the configuration doesn't say how to found or join a cluster, and the data directory doesn't
// belong to a member. It is returned as an ErrConfig.
var ErrNoStartMode error = wording.Error(`the configuration doesn't say how to found or join a cluster; choose one of
  {--seeds}, such as a:2380,b:2380,c:2380: found a cluster together with these nodes, or join the one they are in
  {--expect} 3 and {--seeds}: found a cluster of any three nodes that meet through the seeds, or join theirs
  {--expect} 3 and {--discover}: the same, with nodes that DNS, a file or multicast finds
  {--single}: found a cluster of one, at once; others can join it
  {--join-only} and {--seeds}: join the cluster that these nodes are in, never found one`)

// lacksStartMode reports whether a node with the configuration nc can neither found nor join a cluster.
func lacksStartMode(nc *node.Config) bool {
	return nc.Mode != formation.Single && len(nc.Seeds) == 0 && len(nc.Discovery) == 0 && nc.Self.WitnessToken == ""
}

// resolved returns s.Node with the settings for founding or joining that follow from InitialState and the node's stored
// state. For example, StateExisting turns Expect into JoinOnly. The result has Existing set only with a fixed seed
// list, where the seeds' responses decide whether this node is a founder.
func (s *starting) resolved(state *member.State) *node.Config {
	nc := s.Node
	switch {
	case s.InitialState != StateExisting, nc.Mode == formation.JoinOnly, state.Restored != nil:
	case state.StartedNew != "" && state.Stage != wire.InCluster:
		if lacksStartMode(&nc) && state.StartedNew == formation.Single.String() {
			nc.Mode = formation.Single
		}
	case nc.Mode != formation.Static || len(nc.Discovery) > 0:
		nc.Mode, nc.Expect = formation.Static, 0
		if len(nc.Seeds)+len(nc.Discovery) > 0 {
			nc.Mode = formation.JoinOnly
		}
	default:
		nc.Existing = true
	}
	return &nc
}

// recordNew records on disk that the node was started with StateNew, unless it already belongs to a cluster.
func (s *starting) recordNew() error {
	if s.InitialState != StateNew || s.Node.Mode == formation.JoinOnly || s.disk.NeedsPeers() {
		return nil
	}
	var state member.State
	if _, err := s.disk.State.LoadState(&state); err != nil { // s.state is from before any repair
		return err
	}
	if state.StartedNew != "" || state.Restored != nil || !state.ClusterID.IsZero() {
		return nil
	}
	state.StartedNew = s.Node.Mode.String()
	return s.disk.State.SaveState(state)
}

// useStored overrides nc with values from the data directory: the cluster name if KeepClusterName is set, and
// the peer address that Readvertise chooses.
func (s *starting) useStored(nc *node.Config) {
	if s.KeepClusterName {
		var pin member.Pin
		if s.disk.Pin != nil {
			_, _ = s.disk.Pin.LoadPin(&pin) // the member reports a pin that can't be read
		}
		stored := cmp.Or(s.state.ClusterName(), pin.Cluster)
		nc.ConfiguredCluster = nc.Cluster
		nc.Cluster = new(setting.Overrides).Resolve(s.Node.Logger, "cluster", nc.Cluster, stored)
	}
	if s.Readvertise == nil || s.state.Restored != nil || s.DryRun {
		return
	}
	all := member.LastMembership(&s.state, s.disk.Disk)
	self, _ := all.Member(nc.Self.NodeID)
	if self.PeerAddr == "" {
		return
	}
	if addr := s.Readvertise(self, all); addr != "" && addr != nc.Self.PeerAddr {
		s.Node.Logger.Info("this member advertises the address under which its cluster knows it",
			"addr", addr, "configured", nc.Self.PeerAddr)
		nc.Self.PeerAddr = addr
	}
}

// rename stores the configured name in the data directory, if it differs from the stored name; see [Options.Rename].
// The member later asks the leader to change its name in the membership.
func (s *starting) rename(self wire.Identity) error {
	old := s.disk.Identity.Name
	if old == "" || old == self.Name {
		return nil
	}
	all := member.LastMembership(&s.state, s.disk.Disk)
	listed, _ := all.Member(self.NodeID)
	// If the address is another member's, this node has the wrong disk, or a copy that was meant for a new member. It
	// must not take the place of the disk's owner.
	if other, taken := all.At(self.PeerAddr, self.NodeID); taken && other != listed.Replaces {
		return fmt.Errorf("%s is the %w: it belongs to %q, but the peer address %s is that of member %s; "+
			"start each member with its own data directory, or a new member with an empty one",
			s.DataDir, datadir.ErrOtherNode, old, self.PeerAddr, other)
	}
	if s.DryRun { // a dry run knows neither the current members nor the address that this node would advertise
		return nil
	}
	// A copied disk usually predates the announcement of the new member, so its membership lacks this address.
	if _, known := all.At(self.PeerAddr, 0); !known && listed.ID != 0 && len(all.Members) > 1 {
		return wording.Errorf("%s is the %w: it belongs to %q at %s, not to %q at %s; "+
			"if it is a copy for a new member, start that member with an empty directory; "+
			"if the member has moved, start it once with {--name} %s, and change the name afterwards",
			s.DataDir, datadir.ErrOtherNode, old, listed.PeerAddr, self.Name, self.PeerAddr, wording.ShellQuote(old))
	}
	if other, taken := all.ByName(self.Name); taken && other.ID != self.NodeID {
		s.Node.Logger.Warn("another member has this member's new name, so the member list keeps the previous one",
			"name", self.Name, "previous", listed.Name)
	} else {
		s.Node.Logger.Info("this member has a new name", "name", self.Name, "previous", old)
	}
	return s.disk.Dir.Rename(self.Name)
}
