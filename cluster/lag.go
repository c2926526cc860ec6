package cluster

import "github.com/musterhq/muster/internal/units"

// Lag says how old the data of a member may be. It is measured only while Policy.VoterZones is set, and doesn't depend
// on synchronized clocks.
type Lag struct {
	// Seconds is an upper bound on the lag: the member has every write acknowledged more than this many seconds ago. It
	// keeps growing while the member is cut off, even if nothing is written.
	Seconds float64 `json:"seconds"`
	// Unknown is set if the member's lag can't be bounded, as after a restart or a change of leader. Seconds is then
	// how long the lag has been unknown, and the data may be much older.
	Unknown bool `json:"unknown,omitempty"`
}

// String returns a text such as "0.4s" or "unknown for 12s".
func (l Lag) String() string {
	span := units.Span(int64(l.Seconds * 1000))
	switch {
	case !l.Unknown:
		return span
	case l.Seconds < 1:
		return "unknown"
	}
	return "unknown for " + span
}

// ZoneStatus summarizes the state of one zone's members, counting only those that store data.
type ZoneStatus struct {
	Zone    string `json:"zone"`    // "" for the members without a zone
	Standby bool   `json:"standby"` // none of these members votes
	Lag     Lag    `json:"lag"`     // of the most current member, because a recovery would use that member's data
}
