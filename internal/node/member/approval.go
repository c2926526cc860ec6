package member

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// approvals gathers the facts that decide who may join, and tracks the nodes that wait for an operator's approval.
type approvals struct {
	*shared

	waiting []unapproved // oldest first

	restrictions int // number of pending changes that may end a node's right to join
}

// unapproved is a node that has asked this leader to join, and needs approval.
type unapproved struct {
	join  wire.Join // its last request
	asked uint64    // tick of that request
}

const (
	// maxUnapproved caps the list of nodes awaiting approval, so that unknown nodes can't flood memory or the log.
	maxUnapproved = 16
	// unapprovedTimeouts is the number of election timeouts for which `muster why` lists a node that waits for
	// approval, counted from its last join request.
	unapprovedTimeouts = 10
)

// confidential reports whether the program restricts who may read the data; see startup.Options.Confidential.
func (a *approvals) confidential() bool { return a.cfg.Confidential != nil && a.cfg.Confidential() }

// peersTrusted reports whether every node that can connect has shown a join token, a cluster token or a certificate.
func (a *approvals) peersTrusted() bool {
	// While plain text is accepted, a certificate is optional, and only a join token keeps strangers out.
	acceptsPlain := a.cfg.MovesToTLS && a.state.PeerMode != TLSPeers
	return a.cfg.PeersTrusted && (len(a.cfg.Tokens) > 0 || !acceptsPlain) || a.state.Features.Has(wire.FeatureToken)
}

// joinState returns the facts for [membership.PlanJoin], except for those about the leader and the request's progress.
func (a *approvals) joinState(all *replicated.Membership, j wire.Join) membership.JoinState {
	return membership.JoinState{
		Self:            a.cfg.Self.NodeID,
		InCluster:       a.InCluster(),
		Cluster:         a.cfg.Cluster,
		Membership:      all,
		KnowsMembership: a.InCluster() && a.rep.KnowsMembership(),
		Restricting:     a.restrictions > 0,
		RestoredKeyring: a.state.RestoredKeyring,
		Configured:      a.cfg.Policy,
		Seeds:           a.cfg.Seeds,
		RestoreSeeds:    a.state.RestoreSeeds,
		Dropped:         a.state.Dropped,
		ApprovalHeld:    a.InCluster() && a.rep.HoldsApproval(j.Self.PeerAddr),
		PeersTrusted:    a.peersTrusted(),
		Confidential:    a.confidential(),
		OpenPort:        len(a.openPorts()) > 0,
		OpenPortWanted:  a.cfg.Open.Wanted,
	}
}

// note records that the node of j waits for approval. Its retries emit no further events.
func (a *approvals) note(j wire.Join, why event.Reason) {
	a.waiting = slices.DeleteFunc(a.waiting, a.stoppedAsking)
	if i := slices.IndexFunc(a.waiting, func(u unapproved) bool { return u.join.Self.PeerAddr == j.Self.PeerAddr }); i >= 0 {
		a.waiting[i] = unapproved{j, a.ticks}
	} else if len(a.waiting) < maxUnapproved {
		a.waiting = append(a.waiting, unapproved{j, a.ticks})
		a.emit(event.PeerRefused{Peer: j.Self.NodeID, Addr: j.Self.PeerAddr, Code: why.Code, Reason: why.Text + "; " + why.WayOut})
	}
}

// holdJoins blocks joins while c is pending, if c removes a member or changes the policy. The caller must use the
// returned function in place of reply; calling it unblocks the joins.
func (a *approvals) holdJoins(c wire.Change, reply func(wire.ChangeReply)) func(wire.ChangeReply) {
	if len(c.Policy) == 0 && !slices.ContainsFunc(c.Steps, func(s wire.Step) bool { return s.Op == wire.OpRemove }) {
		return reply
	}
	a.restrictions++
	return func(r wire.ChangeReply) {
		a.restrictions--
		reply(r)
	}
}

func (a *approvals) stoppedAsking(u unapproved) bool {
	return a.ticks-u.asked > a.cfg.timeouts(unapprovedTimeouts)
}

// why returns a reason for each node that waits for approval, and a warning if strangers can get in.
func (a *approvals) why(all *replicated.Membership) (out []event.Reason) {
	for _, u := range a.waiting {
		if !a.rep.KnowsMembership() || a.stoppedAsking(u) {
			continue
		}
		if why := a.joinState(all, u.join).NeedsApproval(u.join); why != nil {
			out = append(out, *why)
		}
	}
	switch ports := a.openPorts(); {
	case len(ports) > 0 && cmp.Or(all.Policy.Join, a.cfg.Policy.Join) == cluster.JoinOpen:
		out = append(out, diagnose.OpenPortJoinOpen(ports))
	case len(ports) > 0:
		out = append(out, diagnose.OpenPort(ports))
	}
	return out
}
