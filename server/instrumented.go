package server

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/metrics"
	"github.com/musterhq/muster/statemachine"
)

// instrumentedNode counts proposals and reads. Its reasons include the alarms and a
// migration, which are in the store and so unknown to the node.
type instrumentedNode struct {
	member
	store   *kv.Store
	metrics *metrics.Metrics
}

// Why implements member.
func (n instrumentedNode) Why() []event.Reason {
	out := n.member.Why()
	if alarms := n.store.Alarms(); len(alarms) > 0 {
		out = append(out[:len(out):len(out)], WhyAlarms(n.Status(), alarms)...)
	}
	return append(out[:len(out):len(out)], whyMigration(n.store.Migration())...)
}

// Propose implements member.
func (n instrumentedNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	r, err := n.member.Propose(ctx, command)
	if err != nil && !errors.Is(err, muster.ErrTooLarge) { // a command that is too large is never proposed
		n.metrics.FailedProposals.Add(1)
	}
	return r, err
}

// ReadIndex implements member.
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

// Range implements etcdapi.Store.
func (s instrumentedStore) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	start := time.Now()
	resp, err := s.Store.Range(ctx, r)
	s.metrics.Ranges.Observe(time.Since(start), err)
	return resp, err
}
