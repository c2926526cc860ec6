package server

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/service/hashcheck"
	"github.com/musterhq/muster/internal/etcd/service/lessor"
	"github.com/musterhq/muster/internal/etcd/service/migration"
	"github.com/musterhq/muster/server/internal/metrics"
	"github.com/musterhq/muster/server/internal/tracing"
)

// callbacks holds the functions that the node calls. It may call them before the
// server exists.
type callbacks struct {
	store   hashcheck.Store
	events  recorder
	metrics *metrics.Metrics
	server  atomic.Pointer[Server] // nil while the server is starting
}

// addTo sets the callbacks in the configuration of a node.
func (c *callbacks) addTo(cfg *muster.Config) {
	cfg.OnLogSync = c.metrics.LogSync
	cfg.OnRoundTrip = c.roundTrip
	cfg.Answer = c.answer
	next := cfg.OnEvent
	cfg.OnEvent = func(e event.Event) {
		c.event(e)
		if next != nil {
			next(e)
		}
	}
}

func (c *callbacks) event(e event.Event) {
	c.events.add(e, time.Now())
	if l, ok := e.(event.LeaderChanged); ok {
		if l.Leader != 0 {
			c.metrics.LeaderChanges.Add(1)
		}
		if s := c.server.Load(); s != nil {
			s.leases.Nudge()
		}
	}
}

func (c *callbacks) roundTrip(to cluster.NodeID, took time.Duration) {
	var st *cluster.Status
	if s := c.server.Load(); s != nil {
		st = s.node.Status()
	}
	c.metrics.RoundTrip(st, to, took)
}

// answer handles a request from another member. The first byte of req is the request's
// type.
func (c *callbacks) answer(ctx context.Context, _ cluster.NodeID, req []byte) ([]byte, error) {
	if len(req) == 0 {
		return nil, fmt.Errorf("%w: empty request", muster.ErrRefused)
	}
	switch req[0] {
	case hashcheck.RequestType:
		out, err := hashcheck.Respond(ctx, c.store, req[1:])
		if err != nil {
			err = fmt.Errorf("%w: %w", muster.ErrRefused, err)
		}
		return out, err
	case hashcheck.MonitorRequestType:
		if s := c.server.Load(); s != nil {
			return s.monitor.Respond(ctx, req[1:])
		}
		return nil, fmt.Errorf("%w: the server is starting", muster.ErrRefused)
	case tracing.RequestType:
		if s := c.server.Load(); s != nil && s.tracer != nil {
			return nil, s.tracer.Receive(req[1:])
		}
		return nil, fmt.Errorf("%w: this member does not send traces", muster.ErrRefused)
	case lessor.RequestType, migration.RequestType:
		s := c.server.Load()
		if s == nil {
			return nil, fmt.Errorf("%w: the server is starting", muster.ErrRefused)
		}
		if req[0] == migration.RequestType {
			return s.migrator.Respond(ctx)
		}
		return s.leases.Answer(ctx, req[1:])
	}
	return nil, fmt.Errorf("%w: this release does not know this type of request", muster.ErrRefused)
}
