package cluster

import (
	"cmp"
	"fmt"
	"strings"
)

// Role is the role of a member in Raft.
type Role uint8

const (
	// Learner receives the log but does not vote (Raft thesis, section 4.2.1).
	Learner Role = iota + 1
	// Voter counts in elections and commits.
	Voter
)

// String returns "learner" or "voter".
func (r Role) String() string {
	switch r {
	case Learner:
		return "learner"
	case Voter:
		return "voter"
	}
	return fmt.Sprintf("role(%d)", uint8(r))
}

// MarshalText encodes the role as its name. The zero value, the role of a node
// that is not a member yet, is encoded as empty text.
func (r Role) MarshalText() ([]byte, error) {
	if r == 0 {
		return nil, nil
	}
	return []byte(r.String()), nil
}

// UnmarshalText is the inverse of [Role.MarshalText].
func (r *Role) UnmarshalText(b []byte) error {
	switch string(b) {
	case "":
		*r = 0
	case "learner":
		*r = Learner
	case "voter":
		*r = Voter
	default:
		return fmt.Errorf("unknown role %q", b)
	}
	return nil
}

// Member is one member of a cluster, as recorded in the log.
type Member struct {
	ID          NodeID      `json:"id"`
	Incarnation Incarnation `json:"incarnation"`
	Name        string      `json:"name"`                  // unique among members, except while Replaces is set
	PeerAddr    string      `json:"peer_addr"`             // host:port for other members
	ClientAddr  string      `json:"client_addr,omitempty"` // host:port for clients, or https://host:port with TLS; empty if there is none
	ClientMore  string      `json:"client_more,omitempty"` // more addresses, separated by commas: a slice would forbid ==
	Zone        string      `json:"zone,omitempty"`
	Role        Role        `json:"role"`
	NodeRole    NodeRole    `json:"node_role,omitempty"`

	// Replaces is the ID of this member's predecessor: a member with the same name that lost its
	// disk, or was silent for [Policy.DeadAfter]. Replaces is 0 if there is no predecessor, or
	// once the predecessor has been removed.
	Replaces NodeID `json:"replaces,omitempty"`

	// Alias is the ID under which the member was announced (see [Announced]),
	// or 0 if it wasn't. Clients of the etcd API see this ID.
	Alias NodeID `json:"alias,omitempty"`
	// Wanted is the role that an operator requested for this member, or 0 if there was no
	// request. If Wanted is Learner, the member is never promoted automatically. If Wanted is
	// Voter, the member is promoted once it has caught up, unless [Policy.TargetVoters] is reached.
	Wanted Role `json:"wanted,omitempty"`
	// MovesTo is the peer address at which the member is expected after its
	// next restart, as set by an operator, or "". The address that the member
	// itself reports takes precedence.
	MovesTo string `json:"moves_to,omitempty"`
	// HTTPS is set if the last peer URL that an operator gave for the member has the scheme
	// https. It is only shown to clients of the etcd API, and doesn't affect connections.
	HTTPS bool `json:"https,omitempty"`
	// WitnessToken is the ID of the witness token with which the member has joined, or "". Such a witness gets no
	// secret of the cluster.
	WitnessToken string `json:"witness_token,omitempty"`
}

// KnownAs returns the ID by which clients of the etcd API know the member.
func (m Member) KnownAs() NodeID {
	return cmp.Or(m.Alias, m.ID)
}

// ClientAddrs returns all client addresses. The first is the one that other
// members use.
func (m Member) ClientAddrs() []string {
	if m.ClientAddr == "" {
		return nil
	}
	all := []string{m.ClientAddr}
	if m.ClientMore != "" {
		all = append(all, strings.Split(m.ClientMore, ",")...)
	}
	return all
}
