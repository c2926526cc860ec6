package member

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
)

// LagRecord is the content of the "lag" file. It records that this member's log, up to Index, contains every write
// acknowledged before the local wall-clock time AsOf. Index is 0 if nothing is known.
type LagRecord struct {
	Self       cluster.NodeID `json:"self"`
	Generation uint64         `json:"generation"`
	Index      uint64         `json:"index"`
	AsOf       time.Time      `json:"as_of"`
}

// MeasureLag updates the estimate of how far this member's log is behind; see [replica.Replica.MeasureLag]. It does
// nothing outside a cluster.
func (m *Member) MeasureLag(now time.Duration) {
	if m.rep != nil {
		m.rep.MeasureLag(now)
	}
}

// Completeness returns how up to date this member's log was at the last [Member.MeasureLag], or nil if unknown.
func (m *Member) Completeness() *replica.Completeness {
	if m.rep == nil {
		return nil
	}
	return m.rep.Completeness()
}
