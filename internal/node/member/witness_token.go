package member

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
)

// This file limits what a member accepts from a witness that has a witness token. The transport has replaced the
// witness's description of itself by that in the token, but the witness still chooses its ID.

// checkWitness returns a refusal code and an explanation unless a peer with a witness token is the one member that has
// joined with it, or is new and the token is unused.
func (v *View) checkWitness(peer wire.Hello) (wire.RefusalCode, string) {
	holder, _ := replica.TokenHolder(&v.Membership, peer.Self.WitnessToken)
	id, isNew := peer.Self.NodeID, peer.ClusterID.IsZero()
	switch {
	case peer.Purpose == wire.ForSnapshot, peer.Purpose == wire.ForFetch, peer.Purpose == wire.ForCallback:
		return wire.RefusedWitness, fmt.Sprintf("a witness may not open a connection of the kind %q", peer.Purpose)
	case !isNew && peer.ClusterID != v.Status.ClusterID, peer.To != 0 && peer.To != v.cfg.Self.NodeID:
		return wire.RefusedWitness, "the witness expects another cluster or member"
	case holder != 0 && holder != id, holder == 0 && (v.isMember(id) || v.leaving(id)):
		return wire.RefusedWitness, "a witness token is for one data directory, and this one was used with another"
	case holder == 0 && !isNew:
		return wire.RefusedNotMember, "this member doesn't list the witness yet"
	}
	return "", ""
}

// controlWitness is like Control for a request from a peer with a witness token.
func (m *Member) controlWitness(peer wire.Hello, req wire.Request, reply func(wire.Response)) {
	self, listed := m.view.Membership.Member(peer.Self.NodeID)
	switch c := req.Change; {
	case req.Probe != nil:
		m.control(peer, wire.Request{Probe: req.Probe}, reply)
	case req.Join != nil:
		m.control(peer, wire.Request{Join: &wire.Join{Self: peer.Self, Cluster: req.Join.Cluster}}, func(r wire.Response) {
			if r.Join != nil && r.Join.Membership != nil {
				r.Join.Membership.Keyring = ""
			}
			reply(r)
		})
	case c != nil && listed && strings.HasPrefix(c.Request, fmt.Sprintf("doubt-%s-", self.ID)) && len(c.Request) < 64 &&
		m.ticks >= m.witnessMayAsk:
		// A witness whose log is torn needs an entry that changes nothing; see replica.Doubt.
		m.witnessMayAsk = m.ticks + uint64(m.cfg.ElectionTicks/2)
		steps := []wire.Step{{Op: wire.OpUpdate, Member: self}}
		m.control(peer, wire.Request{Change: &wire.Change{Request: c.Request, Steps: steps}}, reply)
	case c != nil:
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangeRefused, Code: event.CodeInvalid, Reason: witnessMayNot}})
	default:
		reply(wire.Response{Nack: &wire.Nack{Code: string(wire.RefusedWitness), Reason: witnessMayNot}})
	}
}

const witnessMayNot = "a witness may not ask for that"
