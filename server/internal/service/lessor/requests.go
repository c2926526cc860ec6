package lessor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
)

const (
	retryInterval = 50 * time.Millisecond
	// leaderTimeout is the timeout for each request to the leader and each background leadership check.
	leaderTimeout = 3 * time.Second
	// maxUndecided is how long Renew retries an [Undecided] lease before returning the results for the other leases.
	maxUndecided = 2 * retryInterval
)

// Undecided is the TTL that [Keeper.Renew] returns if the leader can't tell yet whether the lease will be renewed, as
// when its log holds a revocation that may be refused. The caller should try again.
const Undecided = -1

var errNotLeader = errors.New("leases: this member is not the leader")

// Renew renews leases. It returns the TTL of each in seconds, 0 if there is no such lease, or [Undecided]. It doesn't
// wait for any member to apply its log. If there is no leader in time, it returns muster.ErrNotLeader, and during a
// migration kv.ErrMigrating. After an error, some leases may have been renewed.
func (k *Keeper) Renew(ctx context.Context, ids []int64) (ttls []int64, err error) {
	if k.migrating() {
		return nil, kv.ErrMigrating
	}
	ttls = make([]int64, len(ids))
	open := make([]int, len(ids)) // indexes of the leases without a result
	for i := range ids {
		open[i] = i
	}
	began := time.Now()
	err = k.retry(ctx, func(ctx context.Context, g cluster.Glance) (done bool, err error) {
		request := make([]int64, len(open))
		for i, at := range open {
			request[i] = ids[at]
		}
		var results []Result
		if g.Leader == g.Self {
			results, err = k.renewAsLeader(ctx, g.Term, request)
		} else {
			results, err = k.forward.renew(ctx, k, request)
		}
		if err != nil {
			return false, err
		}
		rest := open[:0]
		for i, at := range open {
			if ttls[at] = results[i].TTL; results[i].Outcome == Retry {
				ttls[at], rest = Undecided, append(rest, at)
			}
		}
		open = rest
		return len(open) == 0 || time.Since(began) >= maxUndecided, nil
	})
	return ttls, err
}

// RenewAtOnce renews a lease and returns its TTL in seconds, if that is possible
// without contacting another member. Otherwise ok is false.
func (k *Keeper) RenewAtOnce(id int64) (ttl int64, ok bool) {
	now := k.leadership()
	r := k.lessor.NewRenewal(now.Term, []int64{id})
	// Check the leadership again, because it may have ended during the renewal.
	if s, _, err := r.Next(now); s != Done || err != nil || k.checkLeader(now.Term) != nil {
		return 0, false
	}
	k.confirmInAdvance(now.Term)
	return k.countRenewed(r.Results())[0].TTL, true
}

// Left returns the remaining and the granted TTL of a lease in seconds. ok is false if
// there is no such lease. If there is no leader in time, it returns muster.ErrNotLeader.
func (k *Keeper) Left(ctx context.Context, id int64) (left, granted int64, ok bool, err error) {
	if k.migrating() { // the time that was last copied from etcd
		left, granted, o := k.storedLeft(id)
		return left, granted, o == Found, nil
	}
	err = k.retry(ctx, func(ctx context.Context, g cluster.Glance) (done bool, err error) {
		var o Outcome
		if g.Leader == g.Self {
			left, granted, o, err = k.leftAsLeader(ctx, g.Term, id)
		} else {
			left, granted, o, err = k.askLeft(ctx, g.Leader, id)
		}
		ok = o == Found
		return err == nil && o != Retry, err
	})
	return left, granted, ok, err
}

// Leases returns the IDs of the leases that this member knows. The leader returns them in
// the order in which they expire.
func (k *Keeper) Leases() []int64 {
	ids, ok := k.lessor.Leases()
	if !ok {
		for _, l := range k.cfg.Store.Leases() {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// retry calls the ask function until it returns true or the request timeout expires.
// It also retries after an error, because a change of leader may have caused the
// error.
func (k *Keeper) retry(ctx context.Context, ask func(context.Context, cluster.Glance) (done bool, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.RequestTimeout)
	defer cancel()
	defer context.AfterFunc(k.ctx, cancel)()
	last := errNotLeader
	for {
		g, pause := k.glance(), retryInterval
		if g.Leader == 0 {
			last, pause = muster.ErrNotLeader, wait.NoTimeout
		} else if done, err := ask(ctx, g); done {
			return nil
		} else if err != nil && ctx.Err() == nil {
			last = err
		}
		if _, err := k.leader.AwaitChange(ctx, pause, g.Leader); err != nil {
			if errors.Is(last, muster.ErrNotLeader) {
				return last
			}
			return fmt.Errorf("%w: %w", err, last)
		}
	}
}

// checkLeader returns an error unless this member is the leader of the given term. To confirm leadership with a quorum,
// call it with the same term before and after ReadIndex. That suffices because a term has only one leader.
func (k *Keeper) checkLeader(term uint64) error {
	if now := k.leadership(); !now.Leads || now.Term != term {
		return errNotLeader
	}
	return nil
}

// renewAsLeader renews leases if this member leads in the given term.
func (k *Keeper) renewAsLeader(ctx context.Context, term uint64, ids []int64) ([]Result, error) {
	r := k.lessor.NewRenewal(term, ids)
	for {
		step, command, err := r.Next(k.leadership())
		if err != nil {
			return nil, err
		}
		switch step {
		case Confirm:
			err = k.confirm(ctx)
		case Propose:
			return k.countRenewed(k.resetCheckpoints(r, command)), k.checkLeader(term)
		case Done:
			if r.AtOnce() {
				k.confirmInAdvance(term)
			}
			return k.countRenewed(r.Results()), k.checkLeader(term)
		}
		if err != nil {
			return nil, err
		}
	}
}

// countRenewed counts the successful renewals, and returns its argument.
func (k *Keeper) countRenewed(results []Result) []Result {
	for _, r := range results {
		if r.Outcome == Found {
			k.renewed.Add(1)
		}
	}
	return results
}

// resetCheckpoints proposes a command to clear the checkpoints of r's leases, and returns r's results. A slow commit
// continues in the background, so that it doesn't delay the leases that have no checkpoint. The checkpointed leases
// then get the outcome Retry.
func (k *Keeper) resetCheckpoints(r *Renewal, command []byte) []Result {
	before, after := r.Results(), make(chan []Result, 1)
	reset := func() {
		defer k.resetting.Add(-1)
		if k.commit(k.ctx, command) != nil {
			return
		}
		if _, _, err := r.Next(k.leadership()); err == nil {
			after <- r.Results()
		}
	}
	if k.resetting.Add(1) > maxCommitting || !k.spawn(reset) {
		k.resetting.Add(-1)
		return before
	}
	select {
	case results := <-after:
		return results
	case <-time.After(retryInterval):
		return before
	}
}

// confirmInAdvance reconfirms leadership with a quorum in the background if the last confirmation is getting old, so
// that later lease renewals need not wait.
func (k *Keeper) confirmInAdvance(term uint64) {
	if !k.lessor.NeedsConfirmation(term) || !k.confirming.CompareAndSwap(false, true) {
		return
	}
	ok := k.spawn(func() {
		defer k.confirming.Store(false)
		ctx, cancel := context.WithTimeout(k.ctx, leaderTimeout)
		defer cancel()
		_, _ = k.renewAsLeader(ctx, term, nil) // after an error, the next renewal asks a quorum itself
	})
	if !ok {
		k.confirming.Store(false)
	}
}

func (k *Keeper) leftAsLeader(ctx context.Context, term uint64, id int64) (left, granted int64, o Outcome, err error) {
	if _, err := k.cfg.Node.ReadIndex(ctx); err != nil {
		return 0, 0, Retry, err
	}
	d, granted, o := k.lessor.Remaining(term, id)
	left = int64(d.Seconds())
	// A new leader tracks lease expiry only after it has committed a command. While the cluster refuses writes, that
	// can't happen, and retrying would not help. Return the TTL that the store has recorded instead.
	if o == Retry && k.refusesWrites() {
		left, granted, o = k.storedLeft(id)
	}
	return left, granted, o, k.checkLeader(term)
}

// storedLeft returns the remaining and the granted TTL of a lease in seconds, as they are recorded in the store.
func (k *Keeper) storedLeft(id int64) (left, granted int64, o Outcome) {
	lease, ok := k.cfg.Store.Lease(id)
	if !ok {
		return 0, 0, NotFound
	}
	return min(cmp.Or(lease.Remaining, lease.TTL), lease.TTL), lease.TTL, Found
}

// refusesWrites reports whether fewer members can store a write than the cluster's policy requires.
func (k *Keeper) refusesWrites() bool {
	d := k.cfg.Node.Status().Degraded
	return d != nil && d.Refused
}
