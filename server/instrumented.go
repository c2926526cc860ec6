package server

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/etcd/service/hashcheck"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/metrics"
	"github.com/musterhq/muster/statemachine"
)

// instrumentedNode wraps a node to record metrics of proposals and reads. It also extends
// Why with the alarms and the state of a migration, which only the store knows.
type instrumentedNode struct {
	member
	store   *kv.Store
	metrics *metrics.Metrics
	monitor *hashcheck.Monitor
	waits   func() []event.Reason // about the requests of clients
}

// Why returns what the node is waiting for, plus a reason for each raised alarm, for
// members whose data differs, for an unfinished migration, and for requests that wait.
func (n instrumentedNode) Why() []event.Reason {
	var stored []event.Reason
	if alarms := n.store.Alarms(); len(alarms) > 0 {
		stored = WhyAlarms(n.Status(), alarms)
	}
	stored = append(stored, whyMigration(n.store.Migration())...)
	if n.Glance().Leader == 0 {
		diagnose.AfterElection(stored)
	}
	return slices.Concat(n.member.Why(), n.monitor.Why(), stored, n.waits())
}

// Propose passes the command to the node, and counts failed proposals in the metrics.
func (n instrumentedNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	r, err := n.member.Propose(ctx, command)
	if err != nil && !errors.Is(err, muster.ErrTooLarge) { // a command that is too large is never proposed
		n.metrics.FailedProposals.Add(1)
	}
	return r, err
}

// ReadIndex gets a read index from the node, and records the duration and outcome in the
// metrics.
func (n instrumentedNode) ReadIndex(ctx context.Context) (uint64, error) {
	start := time.Now()
	i, err := n.member.ReadIndex(ctx)
	n.metrics.ReadIndex(time.Since(start), err)
	return i, err
}

// instrumentedStore measures reads.
type instrumentedStore struct {
	*kv.Store
	metrics *metrics.Metrics
}

// RangeWithin reads from the store, and records the duration in the metrics. A read that only
// finds out how much memory it needs is not recorded.
func (s instrumentedStore) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	start := time.Now()
	resp, err := s.Store.RangeWithin(ctx, r, maxBytes)
	if maxBytes > 0 && !needsMemory(err) {
		s.metrics.Ranges.Observe(time.Since(start), err)
	}
	return resp, err
}

// needsMemory reports whether a read has to be repeated with more memory.
func needsMemory(err error) bool {
	_, ok := errors.AsType[*kv.SizeError](err)
	return ok
}
