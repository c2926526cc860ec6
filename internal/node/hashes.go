package node

import (
	"context"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/internal/replicated"
)

// hashedNode implements [statehash.Node].
type hashedNode struct{ n *Node }

func newHashes(n *Node, serverCompares bool) *statehash.Hashes {
	return statehash.New(statehash.Config{
		Self:     n.cfg.Self.NodeID,
		Features: n.cfg.Features,
		Interval: n.cfg.HashInterval,
		Machine:  n.cfg.Disk.Machine,
		Node:     hashedNode{n},
		Captures: &n.captures,
		Guard:    n.cfg.Guard,
		Dir:      n.cfg.Dir,
		Log:      n.log,

		ServerCompares: serverCompares,
	})
}

func (h hashedNode) Status() cluster.Status {
	st := *replicated.WithoutWitnesses(&h.n.live.View().Status)
	st.Committed = h.n.live.Committed.Load()
	return st
}

func (h hashedNode) Term(index uint64) (uint64, error) { return h.n.cfg.Disk.Log.Term(index) }

func (h hashedNode) ProposeHashPoint() { h.n.call(h.n.m.ProposeHashPoint) }

func (h hashedNode) SendHash(own wire.StateHash) {
	n := h.n
	for _, p := range n.tr.Peers() {
		if m, _ := n.live.View().Membership.Member(p.ID); !m.NodeRole.StoresData() {
			continue
		}
		n.live.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, member.CallTimeout)
			defer cancel()
			resp, hello, err := n.tr.Call(ctx, p.Addr, p.ID, wire.Request{Hash: &own})
			if err == nil && resp.Hash != nil && resp.Hash.Index == own.Index {
				n.hashes.Receive(p.ID, hello.Features, *resp.Hash)
			}
		})
	}
}

// respond handles a state hash that another member has sent with SendHash.
func (h hashedNode) respond(peer wire.Hello, theirs wire.StateHash) wire.Response {
	if v := h.n.live.View(); !v.InCluster() || peer.ClusterID != v.Status.ClusterID {
		return member.NotMemberResponse()
	}
	return wire.Response{Hash: new(h.n.hashes.Receive(peer.Self.NodeID, peer.Features, theirs))}
}
