package startup

import (
	"cmp"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/setting"
)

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
	if s.Readvertise == nil || s.state.Restored != nil {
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
