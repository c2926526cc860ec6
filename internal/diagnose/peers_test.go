package diagnose

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reach"
)

// whyLink returns the reason for a single peer, or the zero Reason.
func whyLink(s *State, p Peer, l reach.Link) event.Reason {
	p.Link = l
	s.Peers = []Peer{p}
	return append(whyPeers(s), event.Reason{})[0]
}

// TestTemporaryRefusal: a temporary refusal is not reported at first, and never with the advice to
// remove the member.
func TestTemporaryRefusal(t *testing.T) {
	s := &State{}
	s.Membership.Members = []cluster.Member{{ID: 2, Name: "n2", PeerAddr: "n2:1", Role: cluster.Learner}}
	for _, c := range []struct {
		code wire.RefusalCode
		own  bool
		is   string
	}{
		{wire.RefusedNotMember, true, "peer_joining"},
		{wire.RefusedNotMember, false, "peer_joining"},
		{wire.RefusedMoving, true, "peer_moving"},
		{wire.RefusedMoving, false, "peer_moving"},
	} {
		p := Peer{Addr: "n2:1", Refusal: &wire.Refusal{Code: c.code, Reason: "so it is"}, OwnRefusal: c.own}
		if r := whyLink(s, p, reach.Link{Peer: 2, For: reportDelay - 1, Heard: -1}); r.Code != "" {
			t.Errorf("%s: told at once: %+v", c.code, r)
		}
		r := whyLink(s, p, reach.Link{Peer: 2, For: reportDelay, Heard: -1})
		if r.Code != c.is || strings.Contains(r.WayOut, "remove") || r.WayOut == "" {
			t.Errorf("%s: %+v, want %s", c.code, r, c.is)
		}
	}
}

// TestSuccessorAtTheAddress: a member that has come back with a new disk is not reported as a
// foreign node at its old address.
func TestSuccessorAtTheAddress(t *testing.T) {
	s := &State{}
	s.Membership.Members = []cluster.Member{{ID: 2, Name: "n2", PeerAddr: "n2:1", Role: cluster.Voter}}
	p := Peer{Addr: "n2:1", Refusal: &wire.Refusal{Code: wire.RefusedNotMe}}
	if r := whyLink(s, p, reach.Link{Peer: 2}); r.Code != "other_node_there" {
		t.Errorf("%+v", r)
	}
	s.Membership.Members = append(s.Membership.Members,
		cluster.Member{ID: 3, Name: "n2", PeerAddr: "n2:1", Role: cluster.Learner, Replaces: 2})
	if r := whyLink(s, p, reach.Link{Peer: 2}); r.Code != "" {
		t.Errorf("%+v", r)
	}
}
