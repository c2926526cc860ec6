package muster

import (
	"context"

	"github.com/musterhq/muster/cluster"
)

// Approve lets the node at peerURL, which has the form scheme://host:port, join a cluster in which joins must be
// approved ([cluster.JoinApproved]). It is what `muster approve` does. The policy decides whether the node votes.
//
// The approval is valid until the node joins, or until [Node.Remove] withdraws it. The limits and errors are those of
// [Node.Announce].
func (n *Node) Approve(ctx context.Context, peerURL string) (cluster.Announced, error) {
	return n.node().Approve(ctx, peerURL)
}
