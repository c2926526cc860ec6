package member

import (
	"errors"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// announcements matches new nodes to the addresses that an operator has announced with `member add`.
//
// A node may be announced by host name but started with its IP address, or vice versa. etcd matches the two through
// DNS. muster probes the announced address instead, because only a probe shows which node is really there.
type announcements struct {
	*shared
	caller *caller

	inviting bool          // prepareInvitation waits for its probes
	invited  announcedNode // the node that prepareInvitation has last found
}

// announcedNode is a node that responds at an address given to `member add`, but advertises a different address.
type announcedNode struct {
	id   cluster.Incarnation
	addr string // as announced
}

// mayBeAnnounced reports whether the node that advertises addr may have been registered with `member add` under a
// different address.
func (v *View) mayBeAnnounced(addr string) bool {
	_, listed := v.Membership.At(addr, 0)
	return !listed && len(v.Membership.Announced) > 0
}

// find looks for the given node at the addresses registered with `member add`. It passes the matching address to the
// callback, or the node's advertised address if none matches.
func (an *announcements) find(node wire.Identity, done func(addr string)) {
	if !an.view.mayBeAnnounced(node.PeerAddr) {
		done(node.PeerAddr)
		return
	}
	var addrs []string
	for _, a := range an.view.Membership.Announced {
		addrs = append(addrs, a.Addrs()...)
	}
	left := len(addrs)
	for _, addr := range addrs {
		an.caller.probe(addr, 0, CallTimeout/3, func(h wire.Hello, err error) {
			if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Code == wire.RefusedCluster {
				h.Self = r.From
			}
			switch left--; {
			case left < 0: // done was called
			case h.Self.Incarnation == node.Incarnation:
				left = 0
				done(addr)
			case left == 0:
				done(node.PeerAddr)
			}
		})
	}
}

// mayNeedInvitation reports whether the peer may need an invitation to join this cluster: it is a new node with a
// different cluster name, but an operator may have announced it with `member add`.
func (v *View) mayNeedInvitation(peer wire.Hello) bool {
	return peer.Cluster != v.Status.Cluster && peer.ClusterID.IsZero() && v.InCluster() && v.mayBeAnnounced(peer.Self.PeerAddr)
}

// prepareInvitation checks whether a node with the wrong cluster name is running at an address given to `member add`.
// If so, the node is told the right name the next time it is refused; see [View.invitation].
func (an *announcements) prepareInvitation(node wire.Identity) {
	if an.inviting {
		return
	}
	an.inviting = true
	an.find(node, func(addr string) {
		if an.inviting = false; addr != node.PeerAddr {
			an.invited = announcedNode{node.Incarnation, addr}
			an.publish()
		}
	})
}
