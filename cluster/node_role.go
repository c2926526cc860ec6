package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// NodeRole is a node setting that determines what the node stores and whether it may vote. By contrast, [Role] is
// assigned by the cluster, and says whether a member currently votes.
//
// Use methods such as [NodeRole.StoresData] instead of comparing with the constants, because later releases may add
// roles. An unknown role is treated as storing data and never voting.
type NodeRole string

// A new role needs a new cluster version. Access to the cluster's secrets depends on the token that a member joined
// with, not on its role; see [Member.WitnessToken].
const (
	// DataNode stores the data, and votes if the [Policy] needs it. It is the default, and its text form is "data".
	DataNode NodeRole = ""
	// ReadReplica stores the data and serves clients, but never votes.
	ReadReplica NodeRole = "replica"
	// Witness stores no data and never leads. It votes when the data nodes need a tie-breaker, as in a cluster with two
	// data nodes.
	Witness NodeRole = "witness"
)

// NodeRoles returns all roles that this release knows, beginning with the default.
func NodeRoles() []NodeRole { return []NodeRole{DataNode, ReadReplica, Witness} }

// Known reports whether r is one of [NodeRoles]. No node with an unknown role may start or join, but a tool can find
// one in the status or the data directory of a later release.
func (r NodeRole) Known() bool { return slices.Contains(NodeRoles(), r) }

// StoresData reports whether a node with this role receives the commands, runs the state machine and serves clients.
func (r NodeRole) StoresData() bool { return r != Witness }

// MayVote reports whether the cluster may make a node with this role a voter.
func (r NodeRole) MayVote() bool { return r == DataNode || r == Witness }

// MayLead reports whether a node with this role may become the leader, which takes both the data and a vote.
func (r NodeRole) MayLead() bool { return r.StoresData() && r.MayVote() }

// ParseNodeRole returns the role whose [NodeRole.String] is name. An empty name stands for "data".
func ParseNodeRole(name string) (NodeRole, error) {
	var names []string
	for _, r := range NodeRoles() {
		if name == r.String() || name == string(r) {
			return r, nil
		}
		names = append(names, r.String())
	}
	last := len(names) - 1
	return DataNode, fmt.Errorf("%.100q: want %s or %s", name, strings.Join(names[:last], ", "), names[last])
}

// String returns the name of the role, such as "data", "replica" or "witness".
func (r NodeRole) String() string {
	if r == DataNode {
		return "data"
	}
	return string(r)
}

// IsWitness reports whether m has the role [Witness]. To find out whether m has the data, use [NodeRole.StoresData].
func (m Member) IsWitness() bool { return m.NodeRole == Witness }

// Degraded describes a cluster that stores writes on fewer disks than usual. This happens when a witness acknowledges
// writes in place of data members that are down or lagging, when fewer than [Policy.MinCopies] data-holding voters are
// working, or when a removal, a recovery or a restore has left one voter with data. Learners don't count, because
// writes don't wait for them.
type Degraded struct {
	// Copies is the number of voters that store each write.
	Copies int `json:"copies"`
	// Lacking is the sorted list of voters that may lack acknowledged writes. They can't become leader until they catch
	// up. A follower knows only whether it is on the list itself.
	Lacking []NodeID `json:"lacking,omitempty"`
	// Refused is set if writes are refused, because Copies is below [Policy.MinCopies].
	Refused bool `json:"refused,omitempty"`
}

// Lacks reports whether the member with the given ID is listed in d.Lacking. d may be nil.
func (d *Degraded) Lacks(id NodeID) bool { return d != nil && slices.Contains(d.Lacking, id) }
