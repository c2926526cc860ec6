package event

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
)

// DiskSpace reports that the disk of the data directory is almost full, or that
// it has enough free space again.
type DiskSpace struct {
	Dir   string `json:"dir"`
	Free  int64  `json:"free_bytes"`
	Total int64  `json:"total_bytes"`
	Low   bool   `json:"low"`
}

// Kind implements [Event].
func (DiskSpace) Kind() string { return "disk_space" }

// Text implements [Event].
func (e DiskSpace) Text() string {
	if !e.Low {
		return fmt.Sprintf("the disk of %s has enough free space again: %s", e.Dir, units.Bytes(e.Free))
	}
	return fmt.Sprintf("the disk of %s is almost full: %s of %s are free", e.Dir, units.Bytes(e.Free), units.Bytes(e.Total))
}

// DiskStalled reports that a log write has been stuck for an election timeout, or that the disk has recovered from such
// a stall.
type DiskStalled struct {
	Stalled bool  `json:"stalled"`
	For     int64 `json:"for_ms"` // since the first unfinished write began
}

// Kind implements [Event].
func (DiskStalled) Kind() string { return "disk_stalled" }

// Text implements [Event].
func (e DiskStalled) Text() string {
	if !e.Stalled {
		return fmt.Sprintf("the disk works again; it was stalled for %s", units.Span(e.For))
	}
	return fmt.Sprintf("the disk is stalled: a write to the log has not finished for %s", units.Span(e.For))
}

// ApplyStalled reports that the state machine has been stuck on a batch of commands for ten election timeouts, or has
// recovered from such a stall.
type ApplyStalled struct {
	Stalled bool  `json:"stalled"`
	For     int64 `json:"for_ms"` // since the batch began
}

// Kind implements [Event].
func (ApplyStalled) Kind() string { return "apply_stalled" }

// Text implements [Event].
func (e ApplyStalled) Text() string {
	if !e.Stalled {
		return fmt.Sprintf("the state machine works again; it was stalled for %s", units.Span(e.For))
	}
	return fmt.Sprintf("the state machine is stalled: it has not finished a batch of commands for %s", units.Span(e.For))
}

// LeaderSlow is emitted when this member transfers leadership because other disks are
// faster.
type LeaderSlow struct {
	To     cluster.NodeID `json:"to"`
	Name   string         `json:"name"`
	Writes int            `json:"writes"`  // number of consecutive slow writes
	Took   int64          `json:"took_ms"` // average duration of these writes
}

// Kind implements [Event].
func (LeaderSlow) Kind() string { return "leader_slow" }

// Text implements [Event].
func (e LeaderSlow) Text() string {
	return fmt.Sprintf("transferring leadership to %s: the last %d writes to the log of this member took %s each, "+
		"and other members were quicker", e.Name, e.Writes, units.Span(e.Took))
}
