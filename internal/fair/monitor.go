package fair

import "sync/atomic"

// Monitor lets a server see the requests that wait in its node. It is safe for concurrent use.
type Monitor struct {
	waiting atomic.Pointer[func() Waiting]
}

// Attach registers the callback that reports the requests waiting in the node's queue. It is a no-op if m is nil.
func (m *Monitor) Attach(waiting func() Waiting) {
	if m != nil {
		m.waiting.Store(&waiting)
	}
}

// Waiting describes the requests that wait in the node.
func (m *Monitor) Waiting() Waiting {
	if waiting := m.waiting.Load(); waiting != nil {
		return (*waiting)()
	}
	return Waiting{}
}
