package typed

import (
	"context"
	"time"

	"github.com/musterhq/muster"
)

// checkState returns muster.ErrStateDiffers if this member's state is known to differ from the majority's. Every method
// that shows the state or a result calls it, except ReadStale.
func (r *Replica[S, C, R]) checkState() error {
	if node := r.Node(); node != nil {
		return node.CheckState()
	}
	return nil
}

// wakeWhileDiffering wakes the calls of Wait and Changes while this member's state differs, so that they fail even if
// no command follows. It returns when the node stops.
func (m *machine[S, C, R]) wakeWhileDiffering(node *muster.Node) {
	for receive(context.Background(), node, time.After(time.Second)) == nil {
		if node.CheckState() != nil {
			m.mu.RLock()
			m.waiters.wakeAll()
			m.reloadReaders()
			m.mu.RUnlock()
		}
	}
}
