package event

import "github.com/musterhq/muster/cluster"

// Forecast lists the membership changes that the leader would make next, either in the
// cluster's current state or in a hypothetical state, such as after a member's failure.
type Forecast struct {
	If      string         `json:"if,omitempty"`      // the assumed change, as requested
	Refused *Reason        `json:"refused,omitempty"` // set if the assumed change would be refused; Changes is then empty
	Changes []ForecastStep `json:"changes"`           // in order; at most 64
	Waiting []Reason       `json:"waiting"`           // what the leader would wait for after the changes, sorted by member and code
	Before  Strength       `json:"before"`            // before the changes
	After   Strength       `json:"after"`             // after the changes
}

// ForecastStep is one change of a [Forecast].
type ForecastStep struct {
	Text string   `json:"text"` // describes the change in one sentence
	Why  []Reason `json:"why"`  // one reason for each part of the change

	Promote []cluster.NodeID `json:"promote,omitempty"`
	Demote  []cluster.NodeID `json:"demote,omitempty"`
	Remove  []cluster.NodeID `json:"remove,omitempty"`
	Lead    cluster.NodeID   `json:"lead,omitempty"` // the next leader, if leadership is transferred
}

// Strength says how many failures a cluster can survive.
type Strength struct {
	Voters   int `json:"voters"`
	Quorum   int `json:"quorum"`   // number of voters needed
	Active   int `json:"active"`   // number of voters that respond
	Survives int `json:"survives"` // how many more voters may fail; negative if too few respond already
	Learners int `json:"learners"`
}
