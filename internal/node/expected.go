package node

import (
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// A member of another cluster may dial this node, expecting one of its own members at this address. This file gathers
// the facts from which package member decides whether this node is that member with a wiped disk, or has only reused
// its address.

// age returns the time since this node's identity was created, or 0 if that is unknown.
func (n *Node) age() time.Duration {
	if n.cfg.Dir == nil || n.cfg.Dir.Created().IsZero() {
		return 0
	}
	return max(time.Since(n.cfg.Dir.Created()), time.Millisecond)
}

// isOlderThan reports whether this node's data directory is known to be older than the peer's. It compares ages rather
// than creation times, so the clocks need not agree. It leaves a one-second margin, because this node's age may be
// overestimated by that much.
func (n *Node) isOlderThan(peer wire.Hello) bool {
	return peer.Age > 0 && (n.age()-time.Second).Milliseconds() > peer.Age
}
