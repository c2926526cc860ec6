package node

import (
	"context"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Approve lets the node at a peer URL join; see muster.Node.Approve.
func (n *Node) Approve(ctx context.Context, peerURL string) (_ cluster.Announced, err error) {
	a := cluster.Announced{ID: newID(), PeerURLs: []string{peerURL}, At: cluster.Approval}
	a.Index, err = n.changeMember(ctx, wire.Step{Op: wire.OpAnnounce, Member: cluster.Member{ID: a.ID}, Announced: new(a)})
	return a, err
}
