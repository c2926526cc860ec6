package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// CompactionService returns the auto-compaction service, which follows etcd's schedule. It retains history for the given period
// or, if period is 0, for the given number of revisions. If both are 0, it compacts nothing. If initial is true, it
// compacts only if the cluster was created with such a setting; see [NoteInitialRetention].
func CompactionService(m *service.Member, period time.Duration, revisions int64, initial bool) service.Service {
	c := &compactor{period: period, revisions: revisions, node: m.Node, store: m.Store, timeout: m.RequestTimeout, log: m.Log}
	var s service.Service
	if period != 0 || revisions != 0 {
		s = c.service()
	}
	created, sample := initialRetention{m}, s.Run
	s.Requests = map[byte]muster.RequestHandler{service.CompactionRequest: created.answer}
	s.Run = func(ctx context.Context) {
		if sample != nil && initial {
			if created.await(ctx, true) {
				c.logInitial()
				sample(ctx)
			}
			return
		}
		// Record the fact all the same, because the initial retention applies again if this member's own is removed.
		var recording sync.WaitGroup
		defer recording.Wait()
		recording.Go(func() { created.await(ctx, false) })
		if sample != nil {
			sample(ctx)
		}
	}
	return s
}

// logInitial logs that the initial retention applies.
func (c *compactor) logInitial() {
	if c.store.Migration().ReadOnly() {
		c.log.Info("the cluster was created with an initial retention, which applies once the migration has finished")
	} else {
		c.log.Info("the cluster was created with an initial retention, so it compacts its history")
	}
}

type compactor struct {
	period    time.Duration
	revisions int64

	node  service.Node
	store interface {
		Revision() (current, compacted int64)
		Migration() *migrationstate.Record
	}
	timeout time.Duration // of one proposal
	log     *slog.Logger

	interval time.Duration // between two samples of the revision
	cycle    time.Duration // between two compactions
	due      chan due      // from sample to lead
	paused   bool          // the log has said that a migration holds compactions up
}

// due is a scheduled compaction: a revision, and the earliest time at which to compact up to it.
type due struct {
	revision int64
	at       time.Time
}

func (c *compactor) service() service.Service {
	c.interval, c.cycle, c.due = 5*time.Minute, 5*time.Minute, make(chan due)
	if c.period > 0 {
		c.cycle = min(c.period, time.Hour)
		c.interval = max(c.cycle/10, 1)
	}
	return service.Service{Run: c.sample, Lead: c.lead}
}

// sample records which revision was current at which time. Every member does so, in case it becomes
// the leader.
func (c *compactor) sample(ctx context.Context) {
	var revisions []int64 // one for each interval of the period, oldest first
	for start := time.Now(); ; {
		current, _ := c.store.Revision()
		if revisions = append(revisions, current); len(revisions) > int(c.period/c.interval)+1 {
			revisions = revisions[1:]
		}
		if wait.Sleep(ctx, c.interval) != nil {
			return
		}
		rev := revisions[0]
		if c.period == 0 {
			current, _ := c.store.Revision()
			rev = current - c.revisions
		}
		if rev > 0 && time.Since(start) >= c.period {
			select {
			case c.due <- due{rev, time.Now()}:
			default: // this member doesn't lead, or is still compacting
			}
		}
	}
}

// lead runs on the leader, and compacts the history once in each compaction interval. It receives the revisions to
// compact from c.due. If a compaction fails, it tries again with the next revision that it receives.
func (c *compactor) lead(ctx context.Context, _ uint64) {
	var last due
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-c.due:
			if d.revision != last.revision && d.at.Sub(last.at) >= c.cycle && c.compact(ctx, d.revision) {
				last = d
			}
		}
	}
}

// compact proposes a compaction up to rev. It reports whether the history is now compacted up to rev.
func (c *compactor) compact(ctx context.Context, rev int64) bool {
	if _, compacted := c.store.Revision(); compacted >= rev {
		return true
	}
	if c.store.Migration().ReadOnly() { // only etcd may compact, and the migration copies that
		if !c.paused {
			c.log.Info("automatic compaction waits until the migration has finished")
		}
		c.paused = true
		return false
	}
	if c.node.Status().AvoidWrites {
		return false
	}
	cmd, err := kv.Encode(&pb.CompactionRequest{Revision: rev})
	if err == nil {
		err = service.Propose(ctx, c.node, c.timeout, cmd)
	}
	switch {
	case err == nil:
		c.log.Info("compacted history", "revision", rev)
	case !errors.Is(err, kv.ErrCompacted):
		c.log.Warn("automatic compaction failed and will be retried", "revision", rev, "err", err)
		return false
	}
	return true
}
