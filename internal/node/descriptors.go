package node

import (
	"cmp"
	"context"

	"github.com/musterhq/muster/internal/descriptors"
)

func (n *Node) descriptors() *descriptors.Pool { return cmp.Or(n.cfg.Descriptors, descriptors.Process) }

// reserveDescriptors keeps file descriptors for this node until it begins to stop. From then on a worker
// no longer waits for a descriptor, so that the node can end.
func (n *Node) reserveDescriptors() {
	context.AfterFunc(n.ctx, n.descriptors().Join())
}
