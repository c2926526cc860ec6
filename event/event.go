// Package event defines the events and reasons that muster reports to
// operators.
//
// The same values are used for log lines, `muster why` and tests.
// This package only defines them; other packages return them and the node logs
// them.
package event

import "github.com/musterhq/muster/cluster"

// Event is something that happened once.
type Event interface {
	// Kind returns the stable snake_case name of the event. It is the event's
	// "kind" in JSON and in log lines.
	Kind() string
	// Text describes the event in one English sentence, without a full stop.
	Text() string
}

// Reason explains what a node waits for, or why something is not done. Unlike
// an event it is a state, which lasts until its cause ends.
type Reason struct {
	Code   string         `json:"code"`              // such as "seed_unreachable"; docs/reference/why.md lists the codes
	Text   string         `json:"text"`              // what the node waits for, in one sentence
	WayOut string         `json:"way_out,omitempty"` // what would end the wait, in one sentence
	Peer   cluster.NodeID `json:"peer,omitempty"`    // the node that the reason is about, if known
	Addr   string         `json:"addr,omitempty"`    // its address, if known
}
