package server

import (
	"context"

	"github.com/musterhq/muster/cluster"
)

// Transfer transfers leadership to the given voter. See [muster.Node.Transfer].
func (s *Server) Transfer(ctx context.Context, to cluster.NodeID) error {
	return s.node.Transfer(ctx, to)
}

// Remove removes a member from the cluster for good. See [muster.Node.Remove].
func (s *Server) Remove(ctx context.Context, id cluster.NodeID) error {
	return s.node.Remove(ctx, id)
}

// RemoveBelowFloor is like [Server.Remove], but ignores the policy's minimum number of voters.
func (s *Server) RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error {
	return s.node.RemoveBelowFloor(ctx, id)
}
