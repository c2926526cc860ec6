package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wording"
)

// JoinState is what a member knows when it handles a node's request to join.
type JoinState struct {
	Self, Leader cluster.NodeID // Leader is 0 if there is none
	InCluster    bool
	Cluster      string // the cluster's name
	Membership   *replicated.Membership

	Sender       cluster.Incarnation // of the peer that has sent the request
	SenderListed bool                // that peer is a member
	Turn         *JoinTurn           // the result of JoinEnqueue; nil before that action
	Probe        *ProbeResult        // the result of JoinProbe; nil before that action

	KnowsMembership bool // this member leads, and has applied all changes of earlier terms
	Restricting     bool // a removal or a change of the policy is pending
	RestoredKeyring bool // this member has restored the cluster's authority from a backup

	Configured          cluster.Policy            // this member's own settings, which Membership.Policy overrides
	Seeds, RestoreSeeds []string                  // this member's seeds; the addresses of a restored cluster's founders
	Dropped             map[cluster.NodeID]string // addresses of the members that this one removed to re-form the cluster
	ApprovalHeld        bool                      // an operator has approved the node's address while the log is blocked
	PeersTrusted        bool                      // every peer has shown a token or a certificate
	Confidential        bool                      // the program restricts who may read the data
	OpenPort            bool                      // a port accepts anyone, although the operator has not asked for that
	OpenPortWanted      bool                      // the operator has asked for a port that accepts anyone
}

// ProbeResult names the node that has responded at a joining node's advertised address, unless Err is set.
type ProbeResult struct {
	Node wire.Identity
	Err  error
}

// JoinAction is what a member does next with a request to join.
type JoinAction int

// The values of [JoinAction]. After JoinEnqueue and JoinProbe, the member calls [PlanJoin] again with the result.
const (
	JoinRefuse  JoinAction = iota // tell the node that it can't join
	JoinWait                      // tell the node to ask again
	JoinForward                   // send the request to the leader
	JoinEnqueue                   // put the node into the queue of joining nodes
	JoinProbe                     // probe the node's advertised address
	JoinAdd                       // add the node as a learner
)

// PlanJoin returns the next action for the request j. With JoinRefuse and JoinWait, it also returns the reason.
func PlanJoin(s JoinState, j wire.Join) (JoinAction, event.Reason) {
	node, all := j.Self, s.Membership
	because := func(code, format string, args ...any) event.Reason {
		return event.Reason{Code: code, Text: fmt.Sprintf(format, args...)}
	}

	// 1. Check the sender first, because step 3 gives the membership and the encrypted keyring to anyone who names a
	// member. Only a member may forward a request on behalf of another node.
	switch {
	case !s.InCluster:
		return JoinWait, because("not_a_member", "this node is in no cluster yet")
	case j.Cluster != s.Cluster:
		return JoinRefuse, because("cluster_name", "this cluster is named %q, not %q", s.Cluster, j.Cluster)
	case !j.Forwarded && node.Incarnation != s.Sender:
		return JoinRefuse, because("identity", "the request names a different node than its sender")
	case j.Forwarded && !s.SenderListed:
		return JoinWait, because("not_a_member", wire.NotListed)
	case node.NodeID != node.Incarnation.NodeID():
		return JoinRefuse, because("identity", "the node ID doesn't match the incarnation")
	}

	// 2. Only the leader decides. A request is forwarded at most once, so that it can't travel in a circle.
	switch {
	case s.Leader == s.Self, s.Probe != nil: // step 7 notices a loss of leadership during the probe
	case s.Leader == 0:
		return JoinWait, because(reasoncode.NoLeader, "the cluster has no leader at the moment")
	case j.Forwarded:
		return JoinWait, because("leadership_moved", "this node is no longer the leader")
	default:
		return JoinForward, event.Reason{}
	}

	// 3. A node that is already a member has missed the response to its earlier request. Adding it again changes
	// nothing, and repeats the response.
	if _, ok := all.Member(node.NodeID); ok && s.Probe == nil {
		return JoinAdd, event.Reason{}
	}

	// 4. A member with data doesn't replace a witness, or vice versa. Otherwise, forgetting --witness would copy all
	// data to the witness's machine.
	if old, ok := all.ByName(node.Name); ok && old.NodeRole.StoresData() != node.NodeRole.StoresData() {
		return JoinRefuse, because("node_role", "%v", wording.Errorf(
			"the member %s has the role %s, and this node has the role %s; set {--role} to %[2]s, or remove that member first",
			old.Name, old.NodeRole, node.NodeRole))
	}

	// 5. Make the node wait for its turn before step 6, so that the leader doesn't probe a whole fleet at once.
	if s.Turn == nil {
		return JoinEnqueue, event.Reason{}
	} else if why := s.Turn.Wait(); why != nil {
		return JoinWait, *why
	}

	// 6. Verify that the node responds at its advertised address. Both approval and the replacement of a member that
	// has lost its disk rely on the address.
	switch {
	case s.Probe == nil:
		return JoinProbe, event.Reason{}
	case s.Probe.Err != nil:
		return JoinWait, because(wire.CodeUnreachable,
			"the leader can't reach the node at its advertised address %s: %v", node.PeerAddr, s.Probe.Err)
	case s.Probe.Node.Incarnation != node.Incarnation:
		return JoinWait, because(wire.CodeUnreachable,
			"another node (%s) responds at its advertised address %s", s.Probe.Node.Name, node.PeerAddr)
	}

	// 7. Wait until the membership and the policy are up to date. This step and the next come after the probe, because
	// both may change while the probe is in flight.
	switch {
	case !s.KnowsMembership: // an unapplied entry may restrict who can join
		return JoinWait, because(reasoncode.NoLeader, "the leader has just changed")
	case s.Restricting: // a member that is being removed could otherwise rejoin with a wiped disk, under a new ID
		return JoinWait, because(reasoncode.ChangePending, "a member is being removed, or the policy is being changed")
	case s.RestoredKeyring && all.KeyringVersion == 0:
		// Only the restored founders have the old authority. A new member that led first would create another.
		return JoinWait, because(reasoncode.ChangePending, "the restored cluster is storing its authority")
	}

	// 8. Make the node wait if it needs an operator's approval.
	if why := s.NeedsApproval(j); why != nil {
		return JoinWait, *why
	}

	// 9. Add the node. Like any change, the addition is checked when it is proposed: replica/check_change.go refuses a
	// removed ID, an unknown role, a used witness token, and a name that replica/namesakes.go finds in use.
	return JoinAdd, event.Reason{}
}

// MaxNewcomers is the number of learners that may catch up at the same time. Further nodes have to wait, because the
// leader may have to send the whole state to each of them.
const MaxNewcomers = 8

// JoinTurn is a node's place in the queue of joining nodes.
type JoinTurn struct {
	Newcomers int // learners that are catching up, or about to be added
	Ahead     int // waiting nodes that come first
}

// Wait returns the reason why the node has to wait for its turn, or nil if the turn has come.
func (t JoinTurn) Wait() *event.Reason {
	if t.Newcomers+t.Ahead < MaxNewcomers {
		return nil
	}
	return &event.Reason{Code: reasoncode.RateLimited, Text: fmt.Sprintf(
		"%d new members are catching up, which is the maximum; %d nodes that asked earlier come first",
		max(t.Newcomers, MaxNewcomers), t.Ahead-max(0, MaxNewcomers-t.Newcomers))}
}

// NeedsApproval returns the reason why the node of j needs an operator's approval, or nil if the node may join. The
// leader must have reached the node at its advertised address.
func (s JoinState) NeedsApproval(j wire.Join) *event.Reason {
	node, all, seeds := j.Self, s.Membership, slices.Concat(s.Seeds, s.RestoreSeeds)
	if node.WitnessToken != "" { // an administrator has issued the token for this name and address
		return nil
	}

	// 1. Determine whether any node may join. The setting "join" comes first, because with join=approved, a stolen
	// token or certificate must not be enough.
	setting, open := cmp.Or(all.Policy.Join, s.Configured.Join), !s.Confidential
	switch {
	case setting != "":
		open = setting == cluster.JoinOpen
	case s.PeersTrusted && s.Confidential:
		open = true // the node's client port will need a login too
	case s.OpenPort, j.OpenPort && !s.OpenPortWanted:
		open = open && s.wasDropped(node)
	}

	// 2. ListedOnly, on the leader or on the node, keeps a removed member from rejoining. It admits a node that has a
	// member's name, because a member that has lost its disk may come back at a new address.
	if (s.Configured.ListedOnly || j.ListedOnly) && setting != cluster.JoinOpen {
		_, nameListed := all.ByName(node.Name)
		open = open && nameListed
		seeds = s.RestoreSeeds // as in etcd, the list in the flags counts only at the first start
	}

	// 3. Admit the node if the operator has named its address in some way.
	id, addrListed := all.At(node.PeerAddr, 0)
	old, isMember := all.Member(id)
	rejoinAddr, survived := all.Rejoin.Approved[node.Name]
	removedSince := func(t cluster.Tombstone) bool { return t.Name == node.Name && t.Index > all.Rejoin.Index }
	isSeed := slices.ContainsFunc(seeds, func(seed string) bool { return strings.EqualFold(seed, node.PeerAddr) })
	name, who := strconv.Quote(node.Name), "it"
	switch {
	case !open && isMember && old.Name != node.Name:
		return new(diagnose.About(node.NodeID, node.PeerAddr, diagnose.NotApprovedTaken(name, node.PeerAddr, old.Name)))
	case open,
		addrListed, s.ApprovalHeld, // the address was approved or given to `member add`, or the node is a wiped member
		survived && rejoinAddr == node.PeerAddr && !slices.ContainsFunc(all.Removed, removedSince), // of `recover quorum`
		isSeed && len(all.Removed) == 0: // after a removal, a seed may no longer be the cluster's address
		return nil
	case j.OpenPort && !s.OpenPort:
		who = "anyone who reaches its unauthenticated port, or a member's,"
	}
	return new(diagnose.About(node.NodeID, node.PeerAddr, diagnose.NotApproved(name, node.PeerAddr, who)))
}

// wasDropped reports whether node has the name and the address of a member that this one removed when it re-formed the
// cluster, and that nobody has removed since. Such a node is no stranger, any more than a member that has lost its disk.
func (s JoinState) wasDropped(node wire.Identity) bool {
	var last cluster.Tombstone
	for _, t := range s.Membership.Removed {
		if t.Name == node.Name && t.Index >= last.Index {
			last = t
		}
	}
	addr, ok := s.Dropped[last.ID]
	return ok && addr == node.PeerAddr
}
