package member

import (
	"errors"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
)

// driveFormation carries out the effects of founding or joining a cluster. It saves the new state before it sends
// anything.
func (m *Member) driveFormation() {
	if m.formation == nil {
		return
	}
	eff := m.formation.Effects()
	if eff.Refused {
		m.fail(m.foundingError())
		return
	}
	if eff.Save != nil {
		next := m.state
		next.Durable = *eff.Save
		if eff.Joined != nil {
			next.Hint, next.RestoreSeeds = eff.Joined.Membership, eff.Joined.RestoreSeeds
			// Save the required features in the same write that makes this node a member, before it can receive entries
			// that use them.
			next.Generation, next.Features = next.Hint.Generation, next.Hint.Features
			// Save the leader's record of each member's latest start, which is needed to detect a member running on an
			// old copy of its disk. Otherwise this node could form a quorum with such a member.
			if !m.runs.adopt(eff.Joined.Met) {
				return
			}
		}
		if eff.Done && next.Founded && next.Restored != nil {
			next.RestoreSeeds = m.formation.RestoreSeeds()
		}
		// Write the pin file, which names the cluster, before the state file. Otherwise a crash could leave the member
		// unpinned, free to found a second cluster if it later loses its disk.
		if eff.Done && !m.pin.writeBefore(next) {
			return
		}
		if !m.save(next) {
			return
		}
		m.publish()
	}
	// Send only after saving: the messages contain promises to other founders, which must survive a crash.
	for _, c := range eff.Calls {
		m.callForFormation(c)
	}
	for _, r := range eff.Replies {
		if reply := m.formationReplies[r.ID]; reply != nil {
			delete(m.formationReplies, r.ID)
			reply(r.Response)
		}
	}
	if eff.Done {
		m.formation = nil // all its requests have had their responses
		if err := m.becomeMember(); err != nil {
			m.fail(err)
			return
		}
		m.publish()
	}
	m.emit(eff.Events...)
}

// callForFormation sends the request in c, and passes the response or failure to the
// node's Formation.
func (m *Member) callForFormation(c formation.Call) {
	if j := c.Request.Join; j != nil {
		j.ListedOnly, j.OpenPort = m.cfg.Policy.ListedOnly, len(m.approvals.openPorts()) > 0
	}
	m.caller.call(c.Addr, 0, c.Request, CallTimeout, func(resp wire.Response, hello wire.Hello, err error) {
		switch {
		case m.failed || m.formation == nil:
		case errors.Is(err, address.ErrRefused):
			m.formation.HandleClosedPort(c.Addr, err.Error())
		case err != nil:
			refusal, _ := errors.AsType[*wire.Refusal](err)
			if refusal != nil && hello.Stage == wire.InCluster { // this node has refused a member
				// Treat this like a refusal from the peer. Either way a cluster exists, so this node must not found
				// another.
				refusal = new(*refusal)
				refusal.From, refusal.Member = hello.Self, hello.ClusterID
			}
			m.formation.HandleFailure(c.Addr, refusal, err.Error())
		default:
			m.formation.HandleResponse(c.Addr, hello, resp)
		}
	})
}

// TokenRevoked records that a member on the given host has dialled this node, and has refused its cluster token as
// revoked.
func (m *Member) TokenRevoked(host string, r *wire.Refusal) {
	if m.formation != nil && !m.failed {
		m.formation.TokenRevoked(host, r)
	}
}

// DialledInPlainText is called after this node refuses a peer for connecting without TLS. If the peer was dialing a
// member with this node's name and address, this node must be that member, wiped during the cluster's switch to TLS or
// to a cluster token.
func (m *Member) DialledInPlainText(peer wire.Hello) {
	if m.formation != nil && !m.failed && peer.Cluster == m.cfg.Cluster && m.view.expectedBy(peer) {
		m.formation.ExpectedInPlainText(peer)
	}
}

// handleFormation responds to a peer's request about founding a cluster.
func (m *Member) handleFormation(peer wire.Hello, req wire.Request, reply func(wire.Response)) {
	if m.formation == nil {
		reply(formation.RespondAsMember(m.state.Durable, m.Membership(), req))
		return
	}
	m.token++
	m.formationReplies[m.token] = reply
	m.formation.HandleRequest(m.token, peer, req)
}

// AbandonGenesis gives up an unfinished attempt to found a cluster; see [formation.Formation.Abandon]. If it returns
// nil, the decision is durable. A *wire.Nack means that nothing was changed.
func (m *Member) AbandonGenesis(gone []string) error {
	switch {
	case m.failed:
		return stoppingNack()
	case m.formation == nil:
		return &wire.Nack{Code: "not_blank", Reason: "this node is already a member of a cluster"}
	}
	if err := m.formation.Abandon(gone); err != nil {
		return err
	}
	// Save the decision before returning, because the operator then repeats the command on the next founder.
	if m.Drive(); m.failed {
		return errors.New("the disk failed while the decision was being saved")
	}
	m.publish()
	return nil
}
