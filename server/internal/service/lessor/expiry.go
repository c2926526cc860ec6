package lessor

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/kv"
)

// Expired leases are revoked in small batches at a steady pace, so that client writes never queue behind much work.
// Work is counted in deleted keys.
const (
	leaseWork     = 3 // the work of a revocation, without its keys
	batchWork     = 160 * (leaseWork + 1)
	batchInterval = 5 * time.Millisecond
	// These are the bounds of the limit that hasRoom places on revocation work in flight (proposed but not applied).
	minPendingWork = 2 * batchWork
	maxPendingWork = 8 * batchWork
)

// revoker revokes expired leases during one term.
type revoker struct {
	*Keeper
	term       uint64
	pending    []*batch
	fastest    time.Duration // the shortest time that a commit has taken since the last cutoff; 0: unknown
	committing sync.WaitGroup
}

// batch is a group of revocations that are proposed together.
type batch struct {
	ids   []int64
	work  int64
	done  atomic.Bool // the fields below are set
	index uint64      // the last log index, or 0 after an error
	took  time.Duration
}

// run revokes expired leases until ctx ends. Whenever it receives a cutoff time, as measured by Lessor.now, it revokes
// the leases that had expired by then.
func (r *revoker) run(ctx context.Context, cutoffs <-chan time.Duration) {
	defer r.committing.Wait()
	for {
		select {
		case cutoff := <-cutoffs:
			r.revokeExpired(ctx, cutoff)
		case <-ctx.Done():
			return
		}
	}
}

// revokeExpired proposes to revoke all leases that had expired at the cutoff.
func (r *revoker) revokeExpired(ctx context.Context, cutoff time.Duration) {
	r.fastest = 0
	pace := time.NewTicker(batchInterval)
	defer pace.Stop()
	for {
		if r.hasRoom() {
			ids, work := r.nextBatch(cutoff)
			if len(ids) == 0 {
				return
			}
			b := &batch{ids: ids, work: work}
			r.pending = append(r.pending, b)
			r.committing.Go(func() { r.revokeBatch(ctx, b) })
		}
		select {
		case <-pace.C:
		case <-ctx.Done():
			return
		}
	}
}

// hasRoom reports whether another batch of revocations may be proposed. It first drops failed and applied batches.
func (r *revoker) hasRoom() bool {
	applied := r.cfg.Node.Glance().Applied
	r.pending = slices.DeleteFunc(r.pending, func(b *batch) bool {
		done := b.done.Load()
		if done && b.index != 0 && (r.fastest == 0 || b.took < r.fastest) {
			r.fastest = b.took
		}
		return done && b.index <= applied
	})
	var work int64
	for _, b := range r.pending {
		work += b.work
	}
	// Allow more revocations in flight when the disk or network is slow. The limit is a fixed minimum plus the batches
	// proposed in twice the commit latency (twice, because a batch may first wait for the previous fsync). Use the
	// lowest latency seen, so that delays caused by load don't raise the limit.
	return work < min(minPendingWork+int64(2*r.fastest/batchInterval)*batchWork, maxPendingWork)
}

// nextBatch returns the next leases that had expired at the time cutoff, and the estimated cost of revoking them.
func (r *revoker) nextBatch(cutoff time.Duration) (ids []int64, work int64) {
	for work < batchWork {
		id, again, ok := r.lessor.NextExpired(cutoff)
		if !ok {
			break
		}
		if again {
			// Skip a lease whose revocation is in flight: a second one could hit a new lease with the same ID.
			if slices.ContainsFunc(r.pending, func(b *batch) bool { return slices.Contains(b.ids, id) }) {
				continue
			}
			if o := r.outlook(id); o.Certain && !o.Exists {
				continue // a revocation is committed already
			}
		}
		keys, _ := r.cfg.Store.CountLeaseKeys(id, maxPendingWork) // the applier reports a store that can't be read
		ids, work = append(ids, id), work+leaseWork+int64(keys)
	}
	return ids, work
}

// revokeBatch revokes the leases of b, and records the outcome in b.
func (r *revoker) revokeBatch(ctx context.Context, b *batch) {
	began := time.Now()
	index, err := r.commitBatch(ctx, b.ids)
	if err != nil {
		r.cfg.Logger.Debug("could not revoke expired leases; trying again", "leases", len(b.ids), "err", err)
	}
	b.index, b.took = index, time.Since(began)
	b.done.Store(true)
}

// commitBatch commits a revocation for each lease, and returns the last log index. It doesn't use Propose, which an
// overloaded member would refuse.
func (r *revoker) commitBatch(ctx context.Context, ids []int64) (index uint64, err error) {
	commands := make([][]byte, len(ids))
	for i, id := range ids {
		if commands[i], err = kv.EncodeLeaseExpiry(r.term, id); err != nil {
			return 0, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.RequestTimeout)
	defer cancel()
	return r.cfg.Node.Commit(ctx, commands...)
}
