package mustertest

import (
	"slices"
	"sync"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/statemachine"
)

// Member is a node of a test cluster, from its start until it stops. A restart creates a
// new Member.
type Member struct {
	*muster.Node
	Name    string
	Machine statemachine.Machine // the machine that Options.Machine returned for it

	dir   string // the data directory
	stop  func() // the result of Options.Start
	guard *guard // nil if Agree can't read the state
	group string // Agree compares the members of one group

	mu     sync.Mutex
	events []event.Event
}

// stopService calls the function that Options.Start returned, if there is one.
func (m *Member) stopService() {
	if m.stop != nil {
		m.stop()
	}
}

// listen returns an event handler that records each event and passes it on to
// next.
func (m *Member) listen(next func(event.Event)) func(event.Event) {
	return func(e event.Event) {
		m.mu.Lock()
		m.events = append(m.events, e)
		m.mu.Unlock()
		if next != nil {
			next(e)
		}
	}
}

// Events returns the events that the member has emitted since it was started, oldest first.
func (m *Member) Events() []event.Event {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.events)
}

// Saw reports whether the member has emitted an event of the given kind since it was started.
func (m *Member) Saw(kind string) bool {
	return slices.ContainsFunc(m.Events(), func(e event.Event) bool { return e.Kind() == kind })
}

// Journal returns the member's state machine if it is a [Journal], and nil
// otherwise.
func (m *Member) Journal() *Journal {
	j, _ := m.Machine.(*Journal)
	return j
}
