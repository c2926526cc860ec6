package member

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// This file restricts what a member accepts from a peer that authenticated with a witness token. It also verifies the
// peer's node ID, which the token itself doesn't prove.

// checkWitness checks a peer that has authenticated with a witness token. It accepts the member that has joined with
// the token, or a new node if the token is unused. Otherwise it returns a refusal code and an explanation.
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
	case c != nil && listed && m.witnesses.allow(self.ID, c.Request):
		// Commit a no-op update instead of the requested change. A witness requests a change only after losing the tail
		// of its log, when all it needs is a new entry so that it can vote normally again; see replica.Doubt.
		steps := []wire.Step{{Op: wire.OpUpdate, Member: self}}
		m.control(peer, wire.Request{Change: &wire.Change{Request: c.Request, Steps: steps}}, reply)
	case c != nil:
		reply(wire.Response{Change: &wire.ChangeReply{Status: wire.ChangeRefused, Code: reasoncode.Invalid, Reason: witnessMayNot}})
	default:
		reply(wire.Response{Nack: &wire.Nack{Code: string(wire.RefusedWitness), Reason: witnessMayNot}})
	}
}

// witnessLimiter rate-limits witnesses' requests to append a log entry.
type witnessLimiter struct {
	*shared
	lastID string // ID of the last accepted request
	next   uint64 // tick from which a request with another ID is accepted
}

// witnessRequestTimeouts is the minimum time between two membership changes that witnesses request, in election
// timeouts. The cluster remembers the results of only the latest changes, to answer retries. Without this limit, a
// witness could push out the result of a change that an operator is still retrying.
const witnessRequestTimeouts = 30

// allow reports whether to accept the witness's request with the given ID now, and remembers an accepted ID.
// A retry of the last accepted request is always accepted.
func (w *witnessLimiter) allow(witness cluster.NodeID, request string) bool {
	valid := strings.HasPrefix(request, replica.DoubtRequestPrefix(witness)) && len(request) < 64
	if valid && request != w.lastID && w.ticks >= w.next {
		w.lastID, w.next = request, w.ticks+w.cfg.timeouts(witnessRequestTimeouts)
	}
	return request == w.lastID && request != ""
}

const witnessMayNot = "a witness may not ask for that"
