package member

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// shared is the state that a [Member] has in common with its components. A component keeps all other state to itself.
type shared struct {
	cfg     Config
	disk    Disk
	runtime Runtime

	state  State            // as last saved
	rep    *replica.Replica // nil until the node is in a cluster
	ticks  uint64           // number of calls of Member.Tick
	token  uint64           // the last number given to a read, a membership change or a request about founding
	failed bool             // Watcher.Fail was called

	view      *View // as last published
	buildView func() *View
}

// InCluster reports whether the node is a member of a cluster. Some methods require that, as
// their comments say.
func (s *shared) InCluster() bool { return s.rep != nil }

// Indexes returns the applied index and the commit index.
func (s *shared) Indexes() (applied, committed uint64) {
	if s.rep == nil {
		return 0, 0
	}
	return s.rep.Indexes()
}

// Membership returns the membership at the applied index. A new node that has yet to apply the entry that added it
// returns the membership it was given when it joined.
func (s *shared) Membership() replicated.Membership {
	if s.rep != nil && (s.state.Hint == nil || !s.rep.Unlisted()) {
		return s.rep.Membership()
	}
	if s.state.Hint != nil {
		return s.state.Hint.Clone()
	}
	return replicated.Membership{}
}

// publish builds a new View and passes it to the runtime.
func (s *shared) publish() {
	s.view = s.buildView()
	s.runtime.Changed(s.view)
}

// emit publishes a new View and then the events, so that whoever handles an event finds the
// state that it reports.
func (s *shared) emit(events ...event.Event) {
	if len(events) > 0 {
		s.publish()
	}
	for _, e := range events {
		s.runtime.Emit(e)
	}
}

func (s *shared) fail(err error) {
	if !s.failed {
		s.failed = true
		s.runtime.Fail(err)
	}
}

// store saves the node's state file. The member uses the new state only after it is durable, so that it never tells a
// peer something that a crash could take back.
func (s *shared) store(next State) error {
	if s.cfg.Features.Has(wire.FeatureToken) && s.state.TokenOnly() && next.isMember() {
		// The node has founded or joined its cluster with a cluster token, so it must never start without one again.
		next.Features = wire.WithFeatures(next.Features, wire.FeatureToken)
	}
	if s.cfg.ConfiguredCluster != "" && next.Stage == wire.InCluster && (!s.state.Begun || s.state.Restored != nil) {
		next.Cluster = s.cfg.Cluster
	}
	if next.isMember() && !s.state.isMember() { // at later starts, New must check the ports first
		next.Closed = s.cfg.Open.Closed
	}
	next.NodeRole, next.WitnessToken = s.cfg.Self.NodeRole, s.cfg.Self.WitnessToken
	next.addBaseline()
	if err := s.disk.State.SaveState(next); err != nil {
		return err
	}
	s.state = next
	return nil
}

// save durably replaces the node's state file. If that fails, it stops the member and returns false.
func (s *shared) save(next State) bool {
	err := s.store(next)
	if err != nil {
		s.fail(err)
	}
	return err == nil
}

func (s *shared) saveBegun() error {
	if s.state.Begun {
		return nil
	}
	next := s.state
	next.Begun = true
	return s.store(next)
}
