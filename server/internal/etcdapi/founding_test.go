package etcdapi

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// TestHoldUntilMember checks how long a request waits at a node that is in no cluster.
func TestHoldUntilMember(t *testing.T) {
	const put, founded = pb.KV_Put_FullMethodName, time.Minute
	for _, c := range []struct {
		name, method, why string
		timeout, want     time.Duration
	}{
		{name: "until the founding", method: put, why: event.CodeSeedUnreachable, want: founded},
		{name: "until just before the deadline", method: put, timeout: 20 * time.Second, want: 20*time.Second - maxResponseTime},
		{name: "briefly if others can serve", method: put, why: event.CodeJoinRefused, want: 2 * time.Second},
		{name: "Status for the request timeout", method: pb.Maintenance_Status_FullMethodName, want: 7 * time.Second},
		{name: "a health check not at all", method: "/grpc.health.v1.Health/Check"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := &fakeNode{why: []event.Reason{{Code: c.why}}}
				s := New(Config{Node: node, Ready: func(context.Context) error { return nil }})
				defer time.AfterFunc(founded, func() {
					node.statusMu.Lock()
					defer node.statusMu.Unlock()
					node.status.ClusterID = cluster.ClusterID{1}
				}).Stop()
				ctx := t.Context()
				if c.timeout > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.timeout)
					defer cancel()
				}
				began := time.Now()
				s.holdUntilMember(ctx, c.method)
				if got := time.Since(began); got < c.want || got > c.want+foundingPoll {
					t.Errorf("the request waited for %v, want %v", got, c.want)
				}
			})
		})
	}
}
