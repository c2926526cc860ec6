package server

import (
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/internal/metrics"
)

// callbacks holds the functions that the node calls. It may call them before the
// server exists.
type callbacks struct {
	requests muster.RequestMux
	events   admin.Recorder
	metrics  *metrics.Metrics
	server   atomic.Pointer[Server] // nil while the server is starting
}

// addTo sets the callbacks in the configuration of a node.
func (c *callbacks) addTo(cfg *muster.Config) {
	cfg.OnLogSync = c.metrics.LogSync
	cfg.OnRoundTrip = c.roundTrip
	cfg.Answer = c.requests.Answer
	next := cfg.OnEvent
	cfg.OnEvent = func(e event.Event) {
		c.event(e)
		if next != nil {
			next(e)
		}
	}
}

func (c *callbacks) event(e event.Event) {
	c.events.Add(e)
	if l, ok := e.(event.LeaderChanged); ok && l.Leader != 0 {
		c.metrics.LeaderChanges.Add(1)
	}
}

func (c *callbacks) roundTrip(to cluster.NodeID, took time.Duration) {
	var st *cluster.Status
	if s := c.server.Load(); s != nil {
		st = s.node.Status()
	}
	c.metrics.RoundTrip(st, to, took)
}
