package cluster

import (
	"fmt"
	"slices"
)

// NodeRole says what a node stores, and whether it may vote. It is a setting of the node. In contrast, [Role] says
// whether a member votes now, which the cluster decides.
type NodeRole string

const (
	// DataNode stores the data, and votes if the [Policy] needs it. It is the default, and its text form is "data".
	DataNode NodeRole = ""
	// ReadReplica stores the data and serves clients, but never votes.
	ReadReplica NodeRole = "replica"
	// Witness stores no data and never leads. It votes if the data nodes need one more vote, as two of them do.
	Witness NodeRole = "witness"
)

// ParseNodeRole returns the role with the name "data", "replica" or "witness". An empty name stands for "data".
func ParseNodeRole(name string) (NodeRole, error) {
	switch r := NodeRole(name); r {
	case "data":
		return DataNode, nil
	case DataNode, ReadReplica, Witness:
		return r, nil
	}
	return DataNode, fmt.Errorf("%.100q: want data, replica or witness", name)
}

// String returns "data", "replica" or "witness".
func (r NodeRole) String() string {
	if r == DataNode {
		return "data"
	}
	return string(r)
}

// IsWitness reports whether m stores no data.
func (m Member) IsWitness() bool { return m.NodeRole == Witness }

// Degraded describes a cluster whose witness confirms writes in place of data members that are down or behind. Such
// writes are on fewer disks than usual. A cluster is also degraded while fewer voters with data work than
// [Policy.MinCopies], and if a removal or a restore has left all data on one disk.
type Degraded struct {
	// Copies is the number of voters that store each write.
	Copies int `json:"copies"`
	// Lacking lists the voters that may lack acknowledged writes, sorted. They can't become the leader
	// while they do. A follower knows only whether it is one of them itself.
	Lacking []NodeID `json:"lacking,omitempty"`
	// Refused is set if writes are refused, because Copies is below [Policy.MinCopies].
	Refused bool `json:"refused,omitempty"`
}

// Lacks reports whether the member with the given ID is listed in d.Lacking. d may be nil.
func (d *Degraded) Lacks(id NodeID) bool { return d != nil && slices.Contains(d.Lacking, id) }

// IsRemote reports whether m is a learner outside p.VoterZones. Such a member stores all data and serves its own
// clients, but requests to the voters don't wait for it.
func (p Policy) IsRemote(m Member) bool { return m.Role == Learner && !p.VotesIn(m.Zone) }

// WithoutWitnesses returns the status with only the members that store data. It doesn't modify s.
func (s *Status) WithoutWitnesses() *Status {
	if !slices.ContainsFunc(s.Members, MemberStatus.IsWitness) {
		return s
	}
	out := *s
	out.Members = slices.DeleteFunc(slices.Clone(s.Members), MemberStatus.IsWitness)
	return &out
}
