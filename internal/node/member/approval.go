package member

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// approvals decides which nodes may join, and tracks the nodes that wait for an operator's approval.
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

// joinSetting returns the policy's setting "join", which says whether new nodes need approval, or "" for the default.
func (a *approvals) joinSetting(all *replicated.Membership) cluster.JoinPolicy {
	return cmp.Or(all.Policy.Join, a.cfg.Policy.Join)
}

// confidential reports whether the program restricts who may read the data; see startup.Options.Confidential.
func (a *approvals) confidential() bool { return a.cfg.Confidential != nil && a.cfg.Confidential() }

// peersTrusted reports whether every node that can connect has shown a join token, a cluster token or a certificate.
func (a *approvals) peersTrusted() bool {
	// While plain text is accepted, a certificate is optional, and only a join token keeps strangers out.
	acceptsPlain := a.cfg.MovesToTLS && a.state.PeerMode != TLSPeers
	return a.cfg.PeersTrusted && (len(a.cfg.Tokens) > 0 || !acceptsPlain) || a.state.Features.Has(wire.FeatureToken)
}

// admitsUnapproved reports whether the node that has sent j may join without approval. It ignores
// [cluster.Policy.ListedOnly]. Unless the operator has set "join", a valid token or certificate replaces approval.
func (a *approvals) admitsUnapproved(all *replicated.Membership, j wire.Join) bool {
	switch setting := a.joinSetting(all); {
	case setting != "":
		// An explicit setting comes first. With join=approved, a stolen token or certificate must not be enough to join.
		return setting == cluster.JoinOpen
	case a.peersTrusted() && a.confidential():
		return true // the node's client port will need a login too
	case a.wasDropped(all, j.Self):
	case len(a.openPorts()) > 0, j.OpenPort && !a.cfg.Open.Wanted:
		return false
	}
	return !a.confidential()
}

// mayJoin reports whether the policy admits a node that the leader has reached at its
// advertised address.
func (a *approvals) mayJoin(all *replicated.Membership, j wire.Join) bool {
	node, seeds := j.Self, slices.Concat(a.cfg.Seeds, a.state.RestoreSeeds)
	if node.WitnessToken != "" { // an administrator has issued the token for this name and address
		return true
	}
	// ListedOnly admits only nodes that the cluster already lists, so that a removed member can't rejoin. It applies if
	// either the leader or the joining node has set it, unless the policy says join=open.
	listedOnly := (a.cfg.Policy.ListedOnly || j.ListedOnly) && a.joinSetting(all) != cluster.JoinOpen
	if listedOnly {
		seeds = a.state.RestoreSeeds // as in etcd, the list in the flags counts only at the first start
	}
	// Accept a node that has a member's name, because a member that has lost its disk may come back at a new address.
	// The node joins once the old member of that name counts as dead.
	if _, nameListed := all.ByName(node.Name); a.admitsUnapproved(all, j) && (!listedOnly || nameListed) {
		return true
	}
	if id, ok := all.At(node.PeerAddr, 0); ok {
		// Admit the node if its address was given to `member add`. Also admit it if a member has the same address and
		// name, because the node is then that member with a wiped disk.
		old, isMember := all.Member(id)
		return !isMember || old.Name == node.Name
	}
	if a.rep.HoldsApproval(node.PeerAddr) {
		return true
	}
	// A survivor that took part in `muster recover quorum` needs no approval, unless it was removed after the recovery.
	removedSince := func(t cluster.Tombstone) bool { return t.Name == node.Name && t.Index > all.Rejoin.Index }
	if addr, ok := all.Rejoin.Approved[node.Name]; ok && addr == node.PeerAddr && !slices.ContainsFunc(all.Removed, removedSince) {
		return true
	}
	// Accept a node at a seed address, because the operator has listed it as a member. Stop doing so once any member
	// was removed, because the seeds may then include an address that is no longer the cluster's.
	return len(all.Removed) == 0 &&
		slices.ContainsFunc(seeds, func(seed string) bool { return strings.EqualFold(seed, node.PeerAddr) })
}

// check returns nil if this leader may add the node, and otherwise the response
// for the node.
func (a *approvals) check(j wire.Join) *wire.JoinReply {
	reply := &wire.JoinReply{Status: wire.JoinPending, Leader: a.cfg.Self.NodeID}
	// Make the node wait until a new leader has caught up, because an unapplied entry may restrict who can join.
	if !a.rep.KnowsMembership() {
		reply.Code, reply.Reason = reasoncode.NoLeader, "the leader has just changed"
		return reply
	}
	// Make the node wait while a removal or policy change is pending. Otherwise a member that is being removed could
	// rejoin with a wiped disk under a new ID, and so escape the removal.
	if a.restrictions > 0 {
		reply.Code, reply.Reason = reasoncode.ChangePending, "a member is being removed, or the policy is being changed"
		return reply
	}
	all, node := a.Membership(), j.Self
	// Only the restored founders have the old authority. A new member that led first would create another.
	if a.state.RestoredKeyring && all.KeyringVersion == 0 {
		reply.Code, reply.Reason = reasoncode.ChangePending, "the restored cluster is storing its authority"
		return reply
	}
	if a.mayJoin(&all, j) {
		return nil
	}
	why := a.explainUnapproved(&all, j)
	waiting := slices.DeleteFunc(a.waiting, a.stoppedAsking)
	a.waiting = waiting
	if i := slices.IndexFunc(waiting, func(u unapproved) bool { return u.join.Self.PeerAddr == node.PeerAddr }); i >= 0 {
		waiting[i] = unapproved{j, a.ticks}
	} else if len(waiting) < maxUnapproved {
		a.waiting = append(waiting, unapproved{j, a.ticks})
		a.emit(event.PeerRefused{Peer: node.NodeID, Addr: node.PeerAddr, Code: why.Code, Reason: why.Text + "; " + why.WayOut})
	}
	reply.Code, reply.Reason = why.Code, why.WayOut
	return reply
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

// explainUnapproved explains that a node can't join because it has not been approved.
func (a *approvals) explainUnapproved(all *replicated.Membership, j wire.Join) event.Reason {
	node, name, who := j.Self, strconv.Quote(j.Self.Name), "it"
	if j.OpenPort && len(a.openPorts()) == 0 {
		who = "anyone who reaches its unauthenticated port, or a member's,"
	}
	id, _ := all.At(node.PeerAddr, 0)
	if old, ok := all.Member(id); ok {
		return diagnose.About(node.NodeID, node.PeerAddr, diagnose.NotApprovedTaken(name, node.PeerAddr, old.Name))
	}
	return diagnose.About(node.NodeID, node.PeerAddr, diagnose.NotApproved(name, node.PeerAddr, who))
}

// why returns a reason for each node that waits for approval, and a warning if strangers can get in.
func (a *approvals) why(all *replicated.Membership) (out []event.Reason) {
	for _, u := range a.waiting {
		if a.rep.KnowsMembership() && !a.stoppedAsking(u) && !a.mayJoin(all, u.join) {
			out = append(out, a.explainUnapproved(all, u.join))
		}
	}
	switch ports := a.openPorts(); {
	case len(ports) > 0 && a.joinSetting(all) == cluster.JoinOpen:
		out = append(out, diagnose.OpenPortJoinOpen(ports))
	case len(ports) > 0:
		out = append(out, diagnose.OpenPort(ports))
	}
	return out
}
