package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// uploader takes and uploads the backups for as long as this member is assigned to do so (one epoch).
type uploader struct {
	*backups
	epoch  uint64
	policy policy
	series string
	self   cluster.Member

	target   target.Target // set before opened
	catalog  *catalog      // likewise
	opened   atomic.Bool
	work     activity    // of the loop that takes full backups
	jobWork  activity    // of `muster backup verify`
	updating mutex       // is locked during a change of the record
	shipNow  atomic.Bool // see requestShipping

	noEarlier atomic.Bool // the target is known to have no earlier series of this cluster
}

func newUploader(s *backups, st *state) *uploader {
	return &uploader{
		backups: s, epoch: st.Epoch, policy: st.policy, series: st.Series, self: s.Node.Status().Self,
		updating: newMutex(),
	}
}

var (
	errReplaced  = errors.New("the settings or the uploading member have changed")
	errMigrating = errors.New("backups wait until the migration from etcd has finished")
)

// run opens the backup target, and then takes backups until ctx ends.
func (u *uploader) run(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	shipped := u.current().Shipped
	watching.Go(func() { u.recordJumps(ctx, shipped) })
	var retry backoff
	for u.attempt(ctx, taskOpen, &retry, u.open) != nil {
		if wait.Sleep(ctx, max(retry.remaining(), minPause)) != nil {
			return ctx.Err()
		}
	}
	defer u.target.Close()
	u.opened.Store(true)
	u.Changes.Notify()
	u.Log.Info("this member takes the backups", "target", u.target.String(), "series", u.series)
	var group sync.WaitGroup
	defer group.Wait()
	if u.policy.maxLoss > 0 {
		group.Go(func() { u.shipContinuously(ctx) })
	}
	group.Go(func() { u.keepSafeguards(ctx) })
	group.Go(func() { u.maintain(ctx) })
	group.Go(func() { u.watchMembers(ctx) })
	u.takeFulls(ctx)
	return ctx.Err()
}

// isOpen reports whether the backup target may be used.
func (u *uploader) isOpen() bool { return u.opened.Load() }

// openUploader returns this member's uploader if it belongs to the epoch of st and has opened the target, or else nil.
func (s *backups) openUploader(st *state) *uploader {
	if u := s.uploader.Load(); u != nil && u.isOpen() && u.epoch == st.Epoch {
		return u
	}
	return nil
}

// takeFulls takes and verifies full backups when they are due.
func (u *uploader) takeFulls(ctx context.Context) {
	var fullRetry, verifyRetry backoff
	var requests uint64 // number of requests for jobs of both kinds
	for ctx.Err() == nil {
		wall, now, st := u.Clock.Now(), time.Now(), u.current()               // the clock is read first, because that may block
		if n := st.NowJob.Requested + st.VerifyJob.Requested; n != requests { // a new request is tried at once, without the backoff
			requests, fullRetry.until, verifyRetry.until = n, now, now
		}
		untilFull := max(st.nextFull(u.policy.every, wall).Sub(wall), fullRetry.remaining())
		untilVerify := wait.NoTimeout
		if st.Uploaded != nil {
			untilVerify = verifyRetry.remaining()
		}
		switch {
		case st.Epoch != u.epoch:
		case untilVerify == 0:
			verify := func(ctx context.Context) error { return u.verifyUploaded(ctx, *st.Uploaded) }
			if errors.Is(u.attempt(ctx, taskVerify, &verifyRetry, verify), archive.ErrDamaged) {
				fullRetry.until = verifyRetry.until // the target may damage every file, so the next backup waits too
			}
		case untilFull == 0:
			_ = u.attempt(ctx, taskFull, &fullRetry, func(ctx context.Context) error {
				if err := u.takeFull(ctx); err != nil {
					return err
				}
				return u.writeOrigin(ctx, !u.current().hasGap(u.Store))
			})
		}
		u.work.Store(nil)
		u.awaitChange(ctx, st, min(untilFull, untilVerify, clockCheckInterval))
	}
}

// attempt runs the backup task t once, and records its success or failure in the replicated backup state. A failure
// increases the retry backoff, and a success resets it.
func (u *uploader) attempt(ctx context.Context, t task, retry *backoff, do func(context.Context) error) error {
	before, began := u.current(), time.Now()
	err := do(ctx)
	if ctx.Err() != nil || errors.Is(err, errReplaced) {
		return errReplaced
	}
	failedBefore := u.current().hasFailed(t)
	if err == nil {
		*retry = backoff{}
		if !failedBefore {
			return nil
		}
		u.Log.Info("a backup task works again", "task", t.String())
		return u.update(ctx, func(e *edit) { delete(e.Failures, t) })
	}
	switch took := time.Since(began); {
	case t == taskShip || t == taskOpen || t == taskSafeguards:
		retry.failed(minPause, max(u.policy.maxLoss/4, time.Second))
	case errors.Is(err, archive.ErrDamaged): // each attempt leaves another damaged backup on the target
		retry.failed(max(time.Second, took), max(u.policy.every, took))
	default: // an attempt may be expensive
		retry.failed(max(time.Second, took), max(min(u.policy.every, 30*time.Second), took))
	}
	if !failedBefore && !errors.Is(err, muster.ErrStopped) {
		u.Log.Warn("a backup task has failed and will be retried", "task", t.String(), "err", err)
	}
	u.recordFailure(ctx, t, before, err)
	return err
}

// recordFailure records a backup task's error in the replicated backup state. The caller passes the state as of the
// task's start.
//
// If the failure blocks a backup or verification that an operator requested, another member takes over as uploader. The
// request fails instead if no other member can write to the target, the previous uploader failed at the same task, or
// the backup is damaged.
func (u *uploader) recordFailure(ctx context.Context, t task, before *state, err error) {
	blocksJobs := (t == taskOpen || t == taskFull || t == taskVerify) && (before.NowJob.pending() || before.VerifyJob.pending())
	predecessorFailed := before.hasFailed(t) && before.Failures[t].Epoch != u.epoch
	var successor cluster.NodeID
	if blocksJobs && !predecessorFailed && !errors.Is(err, archive.ErrDamaged) {
		probes := u.probeAll(ctx, before.backupRecord, reachableOthers(u.Node.Status()), probeWrite, "")
		successor = before.bestOf(probes, true)
	}
	_ = u.update(ctx, func(e *edit) { // without a quorum, the backups become overdue instead
		e.Failures = with(e.Failures, t, failure{Member: u.self.Name, Epoch: u.epoch, Error: errorText(err)})
		switch {
		case successor != 0: // the leader would replace this member too, but perhaps only after a long pause
			e.Uploader = successor
			e.Epoch++
		case blocksJobs:
			e.NowJob.end(before.NowJob.Requested, "", err)
			e.VerifyJob.end(before.VerifyJob.Requested, "", fmt.Errorf("%s can't %s: %w", u.self.Name, t, err))
		}
	})
}

// update changes the replicated backup record, unless this uploader has been replaced.
func (u *uploader) update(ctx context.Context, change func(*edit)) error {
	if err := u.awaitResume(ctx); err != nil {
		return err
	}
	// Run this uploader's updates one at a time. Each is a compare-and-swap that is retried after a conflict, so
	// without the lock, one goroutine could keep losing to the others.
	return u.updating.do(ctx, func() error {
		return u.backups.update(ctx, func(e *edit) error {
			if e.Epoch != u.epoch {
				return errReplaced
			}
			change(e)
			return nil
		})
	})
}

// viewFunc is a [journal.Store] method that opens a consistent, read-only view of the store.
type viewFunc func(context.Context, func(context.Context, journal.View) error) error

// view passes a consistent, read-only view of the store to the callback, along with the matching backup state. It fails
// if this member's data is known to be wrong, a migration is running, or this member is no longer the uploader.
func (u *uploader) view(ctx context.Context, open viewFunc, read func(context.Context, journal.View, *backupRecord) error) error {
	if err := u.CheckData(); err != nil {
		return err
	}
	if u.Store.Migration().ReadOnly() {
		return errMigrating
	}
	return open(ctx, func(ctx context.Context, v journal.View) error {
		r, err := decodeRecord(v.Journal().Record)
		if err != nil {
			return err
		}
		if r.Epoch != u.epoch {
			return errReplaced
		}
		return u.whileSpaceLasts(ctx, func(ctx context.Context) error { return read(ctx, v, r) })
	})
}

// activity holds the long task that one of the uploader's loops is running, or nil.
type activity struct{ atomic.Pointer[Work] }

// begin shows a long task in the status, and returns the function that reports its progress.
func (a *activity) begin(what string) func(percent int) {
	a.Store(&Work{What: what})
	return func(percent int) { a.Store(&Work{What: what, Percent: percent}) }
}

// currentWork returns the long backup task that this member is running, for the status, or nil.
func (u *uploader) currentWork() *Work { return cmp.Or(u.work.Load(), u.jobWork.Load()) }

func (u *uploader) writeOptions() archive.WriteOptions {
	return archive.WriteOptions{Series: u.series, Recipients: u.policy.Recipients}
}

// onStall returns the handler for timeouts of the backup target. The handler makes an operator's backup or verify
// request fail fast, rather than wait for one timeout per file. It probes the target and records a failure if the
// target is down. Even if the target is up, it fails a verification on the second timeout.
func (u *uploader) onStall(ctx context.Context) func(error) {
	var stalledJob atomic.Uint64 // number of the verify request that was pending at the previous timeout
	return func(err error) {
		st := u.current()
		if !st.NowJob.pending() && !st.VerifyJob.pending() {
			return
		}
		switch first := st.VerifyJob.Done + 1; {
		case !u.probeAll(ctx, st.backupRecord, []cluster.MemberStatus{{Member: u.self}}, probeWrite, "")[0].ok():
			u.recordFailure(ctx, taskFull, st, err)
		case st.VerifyJob.pending() && stalledJob.Swap(first) == first:
			// If this update fails, it is retried when the target next times out.
			_ = u.update(ctx, func(e *edit) { e.VerifyJob.end(st.VerifyJob.Requested, "", err) })
		}
	}
}
