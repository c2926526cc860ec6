package fair

import (
	"context"
	"sync/atomic"
)

// Monitor lets a server see the requests that wait in its node. It is safe for concurrent use.
type Monitor struct {
	waiting atomic.Pointer[func() Waiting]
}

type monitorKey struct{}

// WithMonitor returns a context with which a node that is started reports to m.
func WithMonitor(ctx context.Context, m *Monitor) context.Context {
	return context.WithValue(ctx, monitorKey{}, m)
}

// MonitorOf returns the monitor that was passed to [WithMonitor], or nil.
func MonitorOf(ctx context.Context) *Monitor {
	m, _ := ctx.Value(monitorKey{}).(*Monitor)
	return m
}

// Attach sets the function that describes the node's queue. It does nothing if m is nil.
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
