package diagnose

import (
	"time"

	"github.com/musterhq/muster/event"
)

// Backlog describes the commands that wait for a slow state machine.
type Backlog struct {
	Commands int
	Cost     time.Duration // time for one command
}

// whyMachine returns diagnostics for a state machine that is slow, or whose state differs between members.
func whyMachine(s *State) (out []event.Reason) {
	out = append(out, s.Differences...)
	if b := s.Backlog; b != nil && s.ApplyStalled == 0 && s.DiskFull == nil {
		cost := b.Cost.Round(time.Microsecond).String()
		out = append(out, About(s.Status.Self.ID, "", ApplySlow(cost, b.Commands)))
	}
	return out
}
