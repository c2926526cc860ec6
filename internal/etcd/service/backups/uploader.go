package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
)

// uploader does the work of the uploading member during one epoch of the record.
type uploader struct {
	*backups
	epoch  uint64
	policy policy
	series string
	self   cluster.Member

	target  target.Target // set before opened is closed
	opened  chan struct{}
	work    atomic.Pointer[Work] // nil: no long task is running
	shipNow atomic.Bool          // makes the shipper ship the pending changes at once

	// Only the goroutine of maintain uses these fields.
	files        map[string]*knownFile
	scrubbed     time.Time // when the files were last listed
	rereadBudget float64   // bytes of unchanged files that the next scrub may read
}

func newUploader(s *backups, st *state) *uploader {
	return &uploader{
		backups: s, epoch: st.Epoch, policy: st.policy, series: st.Series, self: s.Node.Status().Self,
		opened: make(chan struct{}), files: map[string]*knownFile{},
	}
}

var (
	errReplaced  = errors.New("the settings or the uploading member have changed")
	errMigrating = errors.New("backups wait until the migration from etcd has finished")
)

// run opens the target, and then takes backups until ctx ends.
func (u *uploader) run(ctx context.Context) {
	var retry backoff
	for !retry.over() || u.attempt(ctx, taskOpen, &retry, u.open) != nil {
		if !u.poll(ctx) {
			return
		}
	}
	defer u.target.Close()
	close(u.opened)
	u.Log.Info("this member takes the backups", "target", u.target.String(), "series", u.series)
	var group sync.WaitGroup
	defer group.Wait()
	if u.policy.maxLoss > 0 {
		group.Go(func() { u.shipContinuously(ctx) })
	}
	u.maintain(ctx)
}

// isOpen reports whether the target may be used.
func (u *uploader) isOpen() bool {
	select {
	case <-u.opened:
		return true
	default:
		return false
	}
}

// maintain does everything except shipping changes, one task at a time.
func (u *uploader) maintain(ctx context.Context) {
	var fullRetry, verifyRetry, scrubRetry, expireRetry backoff
	var expiredFor string // the verified backup after which files were last expired
	var requests uint64   // number of requests for jobs of both kinds
	for u.poll(ctx) {
		st, now, wall := u.current(), time.Now(), u.Clock.Now()
		if n := st.NowJob.Requested + st.VerifyJob.Requested; n != requests { // a new request is tried at once, without the backoff
			requests, fullRetry.until, verifyRetry.until = n, now, now
		}
		switch {
		case st.Epoch != u.epoch:
		case st.Uploaded != nil && verifyRetry.over():
			u.verifyIfUploaded(ctx, &fullRetry, &verifyRetry)
		case st.Verified != nil && st.Verified.Name != expiredFor && st.Uploaded == nil && expireRetry.over():
			expire := func(ctx context.Context) error { return u.expire(ctx, st.Verified) }
			if u.attempt(ctx, taskExpire, &expireRetry, expire) == nil {
				expiredFor = st.Verified.Name
			}
		case (now.Sub(u.scrubbed) >= u.scrubInterval() || st.hasFailed(taskScrub)) && scrubRetry.over():
			_ = u.attempt(ctx, taskScrub, &scrubRetry, func(ctx context.Context) error {
				_, err := u.scrub(ctx, false)
				return err
			})
		case st.VerifyJob.pending() && st.endsGap(st.Verified) && !st.FullDue:
			u.verifyOnRequest(ctx, st, func() { u.takeDelayedFull(ctx, &fullRetry, &verifyRetry) })
		case !st.nextFull(u.policy.every, wall).After(wall) && fullRetry.over():
			_ = u.attempt(ctx, taskFull, &fullRetry, u.takeFull)
		}
		u.work.Store(nil)
	}
}

// takeDelayedFull takes and verifies a full backup if one is due and may be attempted.
func (u *uploader) takeDelayedFull(ctx context.Context, fullRetry, verifyRetry *backoff) {
	st, wall := u.current(), u.Clock.Now()
	if st.nextFull(u.policy.every, wall).After(wall) || !fullRetry.over() || u.attempt(ctx, taskFull, fullRetry, u.takeFull) != nil {
		return
	}
	u.verifyIfUploaded(ctx, fullRetry, verifyRetry)
}

// verifyIfUploaded verifies the full backup that was uploaded last, if that is still to be done.
func (u *uploader) verifyIfUploaded(ctx context.Context, fullRetry, verifyRetry *backoff) {
	f := u.current().Uploaded
	if f == nil {
		return
	}
	verify := func(ctx context.Context) error { return u.verifyUploaded(ctx, *f) }
	if errors.Is(u.attempt(ctx, taskVerify, verifyRetry, verify), archive.ErrDamaged) {
		fullRetry.until = verifyRetry.until // the target may damage every file, so the next backup waits too
	}
}

// attempt runs a task, and stores in the record whether it has failed. A failure starts the next pause of retry.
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
		u.Log.Info("a backup task works again", "task", string(t))
		return u.update(ctx, func(e *edit) { delete(e.Failures, t) })
	}
	switch took := time.Since(began); {
	case t == taskShip || t == taskOpen:
		retry.failed(pollWhileOn, max(u.policy.maxLoss/4, time.Second))
	case errors.Is(err, archive.ErrDamaged): // each attempt leaves another damaged backup on the target
		retry.failed(max(time.Second, took), max(u.policy.every, took))
	default: // an attempt may be expensive
		retry.failed(max(time.Second, took), max(min(u.policy.every, 30*time.Second), took))
	}
	if !failedBefore {
		u.Log.Warn("a backup task has failed and will be retried", "task", string(t), "err", err)
	}
	u.recordFailure(ctx, t, before, err)
	return err
}

// recordFailure stores the error of a task in the record. before is the state when the task began. If jobs were
// waiting for the task, another member takes over and runs them. The jobs fail if no other member can write to the
// target, or if the previous uploader has failed in the same task.
func (u *uploader) recordFailure(ctx context.Context, t task, before *state, err error) {
	blocksJobs := (t == taskOpen || t == taskFull || t == taskVerify) && (before.NowJob.pending() || before.VerifyJob.pending())
	predecessorFailed := before.hasFailed(t) && before.Failures[t].Epoch != u.epoch
	var successor cluster.NodeID
	if blocksJobs && !predecessorFailed && !errors.Is(err, archive.ErrDamaged) {
		probes := u.probeAll(ctx, before.record, reachableOthers(u.Node.Status()))
		if i := slices.IndexFunc(probes, probe.ok); i >= 0 {
			successor = probes[i].member.ID
		}
	}
	_ = u.update(ctx, func(e *edit) { // without a quorum, the backups become overdue instead
		if e.Failures == nil {
			e.Failures = map[task]failure{}
		}
		e.Failures[t] = failure{Member: u.self.Name, Epoch: u.epoch, Error: errorText(err)}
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

// update changes the record, unless this uploader has been replaced.
func (u *uploader) update(ctx context.Context, change func(*edit)) error {
	return u.backups.update(ctx, func(e *edit) error {
		if e.Epoch != u.epoch {
			return errReplaced
		}
		change(e)
		return nil
	})
}

// viewFunc is one of the methods of [journal.Store] that open a view.
type viewFunc func(context.Context, func(context.Context, journal.View) error) error

// view calls read with a view of the store and with the record in that view. It returns an error if this member's
// data is known to be wrong, during a migration, and if this uploader has been replaced.
func (u *uploader) view(ctx context.Context, open viewFunc, read func(context.Context, journal.View, *record) error) error {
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

// beginWork shows a long task in the status, and returns the function that reports its progress.
func (u *uploader) beginWork(what string) func(percent int) {
	u.work.Store(&Work{What: what})
	return func(percent int) { u.work.Store(&Work{What: what, Percent: percent}) }
}

func (u *uploader) writeOptions() archive.WriteOptions {
	return archive.WriteOptions{Series: u.series, Recipients: u.policy.Recipients}
}
