package member

import (
	"sync/atomic"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/formation"
)

// Hold lets a program keep its node from founding an empty cluster; see [formation.Formation.SetHold]. The zero value
// and a nil *Hold hold nothing. Any goroutine may use it.
type Hold struct {
	why            atomic.Pointer[event.Reason]
	held, onlyHeld atomic.Bool
}

// Set holds the founding for the given reason, or ends the hold if why is nil. It takes effect at the node's next tick.
func (h *Hold) Set(why *event.Reason) { h.why.Store(why) }

// Held returns the node's last result of [formation.Formation.Held]. After the node has stopped, true means that its
// data directory has nothing that must be kept.
func (h *Hold) Held() bool { return h.held.Load() }

// OnlyHeld returns the node's last result of [formation.Formation.OnlyHeld].
func (h *Hold) OnlyHeld() bool { return h.onlyHeld.Load() }

func (h *Hold) reason() *event.Reason {
	if h == nil {
		return nil
	}
	return h.why.Load()
}

// update records the effect of the hold on f, which is nil in a member.
func (h *Hold) update(f *formation.Formation) {
	if h != nil {
		h.held.Store(f != nil && f.Held())
		h.onlyHeld.Store(f != nil && f.OnlyHeld())
	}
}
