package member

import (
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// InCluster reports whether the node is a member of a cluster. Some methods require that, as
// their comments say.
func (m *Member) InCluster() bool { return m.rep != nil }

// Indexes returns the applied index and the commit index.
func (m *Member) Indexes() (applied, committed uint64) {
	if m.rep == nil {
		return 0, 0
	}
	return m.rep.Indexes()
}

// Membership returns the membership at the applied index. Until this node has applied its own
// addition, it returns the membership at the time of that addition.
func (m *Member) Membership() cluster.Membership {
	if m.rep != nil && (m.state.Hint == nil || !m.rep.Unlisted()) {
		return m.rep.Membership()
	}
	if m.state.Hint != nil {
		return m.state.Hint.Clone()
	}
	return cluster.Membership{}
}

// publish builds a new View and passes it to the runtime.
func (m *Member) publish() {
	m.view = m.newView()
	m.runtime.Changed(m.view)
}

// emit publishes a new View and then the events, so that whoever handles an event finds the
// state that it reports.
func (m *Member) emit(events ...event.Event) {
	if len(events) > 0 {
		m.publish()
	}
	for _, e := range events {
		m.runtime.Emit(e)
	}
}

func (m *Member) fail(err error) {
	if !m.failed {
		m.failed = true
		m.runtime.Fail(err)
	}
}

// store saves the node's state file. The member uses the new state only after it is durable, so that it never tells a
// peer something that a crash could take back.
func (m *Member) store(next State) error {
	if m.cfg.Features.Has(wire.FeatureToken) && m.state.TokenOnly() && next.isMember() && !next.Features.Has(wire.FeatureToken) {
		// The node has founded or joined its cluster with a cluster token, so it must never start without one again.
		next.Features = append(slices.Clip(next.Features), wire.FeatureToken)
	}
	if m.cfg.ConfiguredCluster != "" && next.Stage == wire.InCluster && (!m.state.Begun || m.state.Restored != nil) {
		next.Cluster = m.cfg.Cluster
	}
	next = m.withRole(next)
	if err := m.disk.State.SaveState(next); err != nil {
		return err
	}
	m.state = next
	return nil
}

// save durably replaces the node's state file. If that fails, it stops the member and returns false.
func (m *Member) save(next State) bool {
	err := m.store(next)
	if err != nil {
		m.fail(err)
	}
	return err == nil
}

func (m *Member) saveBegun() error {
	if m.state.Begun {
		return nil
	}
	next := m.state
	next.Begun = true
	return m.store(next)
}

func (m *Member) ticksIn(d time.Duration) uint64 { return uint64(d / m.cfg.Heartbeat) }
