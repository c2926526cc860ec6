package fair

import (
	"context"
	"sync/atomic"
)

// Monitor lets a server see the requests that wait in its node. The node stores a function in it when it starts.
type Monitor struct{ atomic.Pointer[func() Waiting] }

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

// Waiting describes the requests that wait in the node.
func (m *Monitor) Waiting() Waiting {
	if waiting := m.Load(); waiting != nil {
		return (*waiting)()
	}
	return Waiting{}
}
