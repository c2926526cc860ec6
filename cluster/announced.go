package cluster

import "strings"

// Announced is a new member that was announced with etcd's `member add`, or approved,
// and has not joined yet. It is not part of the Raft configuration and doesn't count
// for the quorum. Nodes may join without being announced.
type Announced struct {
	// ID is the ID that `member add` assigned. It differs from the node's Raft ID, which comes
	// from the node's data directory and is unknown until the node joins. After joining, the
	// member keeps the assigned ID as its Alias.
	ID NodeID `json:"id"`
	// PeerURLs are the addresses at which peers will reach the member, as
	// scheme://host:port. They are sorted and never empty. The node that joins
	// with one of these addresses is the announced member.
	PeerURLs []string `json:"peer_urls"`
	Learner  bool     `json:"learner,omitempty"` // the member stays a learner until it is promoted by name
	Index    uint64   `json:"index,omitempty"`   // log index of the announcement
	At       int64    `json:"at,omitempty"`      // Unix milliseconds, by the clock of the member that was asked, or [Approval]
}

// Approval is the value of [Announced.At] for a node that was only approved. It has no field of its own, because
// members of release 0.6.0 would drop that field, and then differ from the others.
const Approval = -1

// IsApproval reports whether the node was only allowed to join, as by `muster approve`. The policy decides whether
// such a node votes, and the node gets no alias.
func (a Announced) IsApproval() bool { return a.At == Approval }

// Role returns the role that was requested for the member. It is Learner for an approval.
func (a Announced) Role() Role {
	if a.Learner || a.IsApproval() {
		return Learner
	}
	return Voter
}

// Addrs returns the peer addresses as host:port, in the order of PeerURLs.
func (a Announced) Addrs() []string {
	var out []string
	for _, u := range a.PeerURLs {
		_, addr, _ := strings.Cut(u, "://")
		out = append(out, addr)
	}
	return out
}
