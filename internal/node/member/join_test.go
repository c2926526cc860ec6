package member

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// The ID of a cluster is no secret. A node that shows it must not get around the approval.
func TestUnlistedPeerChangesNothing(t *testing.T) {
	s := newStill(t, 1<<20)
	s.ticks(3)
	peer := someone("x", 1, "boot")
	peer.Cluster, peer.ClusterID = s.m.cfg.Cluster, s.m.state.ClusterID
	add := wire.Change{Request: "add", Steps: []wire.Step{{Op: wire.OpAdd, Member: peer.Self.Member(cluster.Learner)}}}
	s.m.Control(peer, wire.Request{Change: &add}, func(wire.Response) {})

	// For a node that is a member already, the response has the membership and the encrypted keyring.
	s.m.Control(peer, wire.Request{Join: &wire.Join{Self: s.m.cfg.Self, Cluster: peer.Cluster, Forwarded: true}}, func(r wire.Response) {
		if r.Join.Membership != nil {
			t.Error("the peer has got the membership")
		}
	})
	// A recorded feature would lock out the members that lack it.
	s.m.cfg.Features = cluster.Features{"f"}
	s.m.Control(peer, wire.Request{Require: &wire.Require{Feature: "f"}}, func(wire.Response) {})
	if s.m.state.Features.Has("f") {
		t.Error("the peer has made the member record a feature")
	}

	_, term := s.m.Leader()
	forward := wire.Forward{Term: term, First: wire.RequestID{Origin: peer.Self.NodeID, Seq: 1}, Cmds: [][]byte{{1}}}
	s.m.Messages(peer.Self.NodeID, &wire.Batch{Forwards: []wire.Forward{forward}})
	s.ticks(3)
	if members := len(s.m.Membership().Members); members != 1 || s.machine.n != 0 {
		t.Errorf("got %d members and %d applied commands, want 1 and 0", members, s.machine.n)
	}
}
