// Package compaction deletes old revisions of keys automatically.
package compaction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/statemachine"
)

// Compactor compacts the history of a store on the same schedule as etcd. Only the
// leader compacts, but every member runs a Compactor to record which revision was
// current at which time, in case it becomes the leader.
type Compactor struct {
	Period    time.Duration // keeps the revisions of this time, or
	Revisions int64         // keeps this number of revisions

	Node interface {
		Propose(ctx context.Context, command []byte) (statemachine.Result, error)
		Glance() cluster.Glance
	}
	Store interface {
		Revision() (current, compacted int64)
	}
	Timeout time.Duration // of one proposal
	Log     *slog.Logger
}

// Run compacts until ctx ends.
func (c *Compactor) Run(ctx context.Context) {
	interval, cycle := 5*time.Minute, 5*time.Minute
	if c.Period > 0 {
		cycle = min(c.Period, time.Hour)
		interval = max(cycle/10, 1)
	}
	var revisions []int64 // one for each interval of the period, oldest first
	last, next := int64(0), time.Now().Add(c.Period)
	for {
		current, _ := c.Store.Revision()
		if revisions = append(revisions, current); len(revisions) > int(c.Period/interval)+1 {
			revisions = revisions[1:]
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		rev := revisions[0]
		if c.Period == 0 {
			current, _ := c.Store.Revision()
			rev = current - c.Revisions
		}
		if rev > 0 && rev != last && !time.Now().Before(next) && c.compact(ctx, rev) {
			last, next = rev, time.Now().Add(cycle)
		}
	}
}

// compact proposes a compaction up to rev if this member is the leader. It reports
// whether the history is now compacted up to rev.
func (c *Compactor) compact(ctx context.Context, rev int64) bool {
	if _, compacted := c.Store.Revision(); compacted >= rev {
		return true
	}
	if g := c.Node.Glance(); g.Leader == 0 || g.Leader != g.Self {
		return false
	}
	err := c.propose(ctx, rev)
	if errors.Is(err, kv.ErrCompacted) {
		return true
	}
	if err != nil {
		c.Log.Warn("automatic compaction failed and will be retried", "revision", rev, "err", err)
		return false
	}
	c.Log.Info("compacted history", "revision", rev)
	return true
}

func (c *Compactor) propose(ctx context.Context, rev int64) error {
	cmd, err := kv.EncodeCompaction(&pb.CompactionRequest{Revision: rev})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	result, err := c.Node.Propose(ctx, cmd)
	if err != nil {
		return err
	}
	if reply, ok := result.(kv.Reply); ok {
		return reply.Err
	}
	return fmt.Errorf("unexpected result %T", result)
}
