package formation

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// The program may know of data that the nodes can't see, such as the backups of a cluster whose disks are all lost. It
// then holds the founding of an empty cluster. A node that is held neither founds nor promises, but it joins a cluster
// like any other node. Every founder must promise, so a hold on one founder is enough.

// SetHold holds the founding of an empty cluster for the given reason, or ends the hold if why is nil.
func (f *Formation) SetHold(why *event.Reason) { f.cfg.Hold = why }

// held reports whether a hold applies. A cluster that is restored is not empty, and one whose genesis record this node
// has accepted may already exist.
func (f *Formation) held() bool {
	return f.cfg.Hold != nil && f.d.Backup == "" && f.d.Stage != wire.Accepted
}

// Held reports whether this node is held, might otherwise become a founder, and knows of no cluster or restored node.
func (f *Formation) Held() bool {
	return f.held() && !f.done && !f.joinsOnly() && !f.Forbidden() &&
		!f.pinned() && !f.seesCluster() && !f.hasEvidence() && f.awaitedRestored() == nil
}

// OnlyHeld reports whether this node would now found an empty cluster if no founder were held. All other founders then
// respond, and none of them has data.
func (f *Formation) OnlyHeld() bool {
	return f.Held() && !f.listens() && len(f.explainFounders()) == 0
}

// explainFounders returns what keeps the founders from beginning an attempt.
func (f *Formation) explainFounders() []event.Reason {
	if f.cfg.Mode == Single {
		return nil
	}
	_, problems := f.founders()
	return problems
}
