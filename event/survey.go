package event

import "github.com/musterhq/muster/cluster"

// Survey is the result of one member asking all other members what they are waiting for and
// which peers they can reach.
type Survey struct {
	Members []MemberReport `json:"members"` // the other members, sorted by name
	Reasons []Reason       `json:"reasons"` // reasons that follow only from all reports together
}

// MemberReport is one member's response in a [Survey].
type MemberReport struct {
	ID      cluster.NodeID `json:"id"`
	Name    string         `json:"name"`
	Err     string         `json:"err,omitempty"` // why the member could not be asked; the fields below are then empty
	Reasons []Reason       `json:"reasons,omitempty"`

	// Contacts lists the peers that the member is in contact with, in at least one direction.
	Contacts []cluster.NodeID `json:"contacts,omitempty"`
}
