// Package event defines the events and reasons that muster reports to
// operators.
//
// The same values are used for log lines, `muster why` and tests.
// This package only defines them; other packages return them and the node logs
// them.
package event

import (
	"encoding/json"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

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
	Code     string         `json:"code"`              // such as "seed_unreachable"; docs/reference/why.md lists the codes
	Severity Severity       `json:"severity"`          // follows from the code
	Text     string         `json:"text"`              // what the node waits for, in one sentence
	WayOut   string         `json:"way_out,omitempty"` // what would end the wait, in one sentence
	Peer     cluster.NodeID `json:"peer,omitempty"`    // the node that the reason is about, if known
	Addr     string         `json:"addr,omitempty"`    // its address, if known
}

// UnmarshalJSON implements json.Unmarshaler. A missing severity, as from release 0.6.0, or an unknown one is derived
// from the code. If this release doesn't know the code either, the severity is [Critical].
func (r *Reason) UnmarshalJSON(data []byte) error {
	type fields Reason // without this method
	err := json.Unmarshal(data, (*fields)(r))
	if s := r.Severity; s != Info && s != Warning && s != Critical && *r != (Reason{}) {
		severity, _ := reasoncode.Severity(r.Code)
		r.Severity = Severity(severity)
	}
	return err
}

// Severity says how urgent a [Reason] is.
type Severity string

const (
	// Info describes a normal state or normal progress, such as a standby. It needs no attention.
	Info Severity = reasoncode.Info
	// Warning is a problem that needs attention, although all members serve.
	Warning Severity = reasoncode.Warning
	// Critical means that a member or the whole cluster doesn't work, or that data is in doubt.
	Critical Severity = reasoncode.Critical
)
