package server

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	nodemetrics "github.com/musterhq/muster/metrics"
	"github.com/musterhq/muster/server/internal/metrics"
)

// firstProgramRequest is the lowest type of requests between members that the server leaves to the program.
const firstProgramRequest = 0x80

// callbacks holds what the node and the store report to. They may do so before the server exists.
type callbacks struct {
	requests    muster.RequestMux
	events      admin.Recorder
	metrics     *metrics.Metrics
	nodeMetrics *nodemetrics.Recorder
	server      atomic.Pointer[Server] // nil until the server runs
}

// committed is called when the store has written a batch.
func (c *callbacks) committed(took time.Duration) {
	c.metrics.Applied(took)
	if s := c.server.Load(); s != nil {
		s.reserve.Applied()
	}
}

// addTo wraps the callbacks in the configuration of a node.
func (c *callbacks) addTo(cfg *muster.Config) {
	c.nodeMetrics = nodemetrics.Attach(cfg)
	if cfg.PeerHTTP == nil {
		cfg.PeerHTTP = c.servePeerHTTP
	}
	onEvent, answer := cfg.OnEvent, cfg.Answer
	cfg.OnEvent = func(e event.Event) {
		c.events.Add(e)
		if s := c.server.Load(); s != nil {
			s.audit.NodeEvent(e)
		}
		onEvent(e)
	}
	cfg.Answer = func(ctx context.Context, from cluster.NodeID, request []byte) ([]byte, error) {
		if answer != nil && len(request) > 0 && request[0] >= firstProgramRequest {
			return answer(ctx, from, request)
		}
		return c.requests.Answer(ctx, from, request)
	}
}
