package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/wait"
)

// uploader does the work of the uploading member during one epoch of the record.
type uploader struct {
	*backups
	epoch  uint64
	policy policy
	series string
	self   cluster.Member

	target target.Target // set before opened is closed
	opened chan struct{}
	work   atomic.Pointer[Work] // nil: nothing long
	hurry  atomic.Bool          // ship the pending changes now

	// Only maintain uses these.
	files    map[string]*knownFile
	scrubbed time.Time // when the files were last listed
	credit   float64   // bytes that the next scrub may read again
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

// run works until ctx ends.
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

// maintain does everything except shipping changes, one task at a time.
func (u *uploader) maintain(ctx context.Context) {
	var fullRetry, verifyRetry, scrubRetry, expireRetry backoff
	var expiredFor string // the verified backup after which files were last expired
	var requests uint64   // for jobs of both kinds
	for u.poll(ctx) {
		st, now := u.current(), time.Now()
		if n := st.NowJob.Requested + st.VerifyJob.Requested; n != requests { // an operator's request ends the pauses
			requests, fullRetry.until, verifyRetry.until = n, now, now
		}
		switch {
		case st.Epoch != u.epoch:
		case st.Uploaded != nil && verifyRetry.over():
			verify := func(ctx context.Context) error { return u.verifyUploaded(ctx, *st.Uploaded) }
			if errors.Is(u.attempt(ctx, taskVerify, &verifyRetry, verify), archive.ErrDamaged) {
				fullRetry.until = verifyRetry.until // the target may damage every file
			}
		case st.Verified != nil && st.Verified.Name != expiredFor && st.Uploaded == nil && expireRetry.over():
			expire := func(ctx context.Context) error { return u.expire(ctx, st.Verified) }
			if u.attempt(ctx, taskExpire, &expireRetry, expire) == nil {
				expiredFor = st.Verified.Name
			}
		case (now.Sub(u.scrubbed) >= u.scrubInterval() || st.hasFailed(taskScrub)) && scrubRetry.over():
			_ = u.attempt(ctx, taskScrub, &scrubRetry, func(ctx context.Context) error { return u.scrub(ctx, false) })
		case st.VerifyJob.Requested > st.VerifyJob.Done && st.endsGap(st.Verified) && !st.FullDue:
			u.verifyOnRequest(ctx, st)
		case !st.nextFull(u.policy.every, now).After(now) && fullRetry.over():
			_ = u.attempt(ctx, taskFull, &fullRetry, u.takeFull)
		}
		u.work.Store(nil)
	}
}

// attempt runs a task, and records in the record whether it has failed. After a failure it starts a pause in retry.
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
		u.Log.Info("backups work again", "task", string(t))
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
		u.Log.Warn("a backup has failed and will be retried", "task", string(t), "err", err)
	}
	_ = u.update(ctx, func(e *edit) { // without a quorum, the backups become overdue instead
		if e.Failures == nil {
			e.Failures = map[task]failure{}
		}
		e.Failures[t] = failure{Member: u.self.Name, Epoch: u.epoch, Error: errorText(err)}
		if t == taskOpen || t == taskFull || t == taskVerify {
			e.NowJob.end(before.NowJob.Requested, "", err)
			e.VerifyJob.end(before.VerifyJob.Requested, "", fmt.Errorf("%s can't %s: %w", u.self.Name, t, err))
		}
	})
	return err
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

// view calls read with a view of the store and with the record in that view, unless the store must not be backed up.
func (u *uploader) view(ctx context.Context, read func(context.Context, journal.View, *record) error) error {
	if err := u.CheckData(); err != nil {
		return err
	}
	if u.Store.Migration().ReadOnly() {
		return errMigrating
	}
	return u.journal.View(ctx, func(ctx context.Context, v journal.View) error {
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

// progressOf returns a function that reports the progress of long work.
func (u *uploader) progressOf(what string) func(percent int) {
	u.work.Store(&Work{What: what})
	return func(percent int) { u.work.Store(&Work{What: what, Percent: percent}) }
}

func (u *uploader) writeOptions() archive.WriteOptions {
	return archive.WriteOptions{Series: u.series, Recipients: u.policy.Recipients}
}

// open opens the target, and finds out whether the series can be continued there.
func (u *uploader) open(ctx context.Context) (err error) {
	if err := u.readIndex(ctx); err != nil { // a restarted member may have been replaced long ago
		return err
	}
	st := u.current()
	if st.Epoch != u.epoch {
		return errReplaced
	}
	u.target, err = target.Open(ctx, u.policy.Config, target.Options{Create: st.mayCreate(u.self.ID), DataDir: u.DataDir})
	if err != nil {
		return err
	}
	if _, err = u.list(ctx); err != nil {
		u.target.Close()
	}
	return err
}

// list lists the series, after it has checked that this is still the cluster's own.
func (u *uploader) list(ctx context.Context) (*archive.Series, error) {
	series, err := archive.ReadSeries(ctx, u.target, u.series)
	if err != nil {
		return nil, err
	}
	foreign, err := u.findForeign(ctx, series)
	if err != nil {
		return nil, err
	}
	if foreign == "" {
		return series, u.checkMarker(ctx)
	}
	u.Log.Warn("another copy of this cluster has written to its backups, so this cluster starts a new series", "file", foreign)
	members := u.Node.Status()
	if err := u.update(ctx, func(e *edit) { e.startSeries(newSeriesName(members), members) }); err != nil {
		return nil, err
	}
	return nil, errReplaced
}

// listExpecting is like list. If expected returns false for the result, it lists once more after a pause,
// because a listing may lag behind the writes, for example on a network file system.
func (u *uploader) listExpecting(ctx context.Context, expected func(*archive.Series) bool) (*archive.Series, error) {
	series, err := u.list(ctx)
	if err != nil || expected(series) {
		return series, err
	}
	if err := wait.Sleep(ctx, min(maxListingLag, u.policy.every, cmp.Or(u.policy.maxLoss, maxListingLag))); err != nil {
		return nil, err
	}
	return u.list(ctx)
}

// maxListingLag is how long a new file may be absent from a listing before it counts as missing.
const maxListingLag = 5 * time.Second

// findForeign returns the name of a file that holds a state which this cluster never had, or "". There are such
// files if the members' disks were copied or put back, and the other copy has written more.
func (u *uploader) findForeign(ctx context.Context, series *archive.Series) (name string, err error) {
	if err := u.readIndex(ctx); err != nil { // the journal then reaches all files that this cluster has written
		return "", err
	}
	err = u.journal.View(ctx, func(ctx context.Context, v journal.View) error {
		j := v.Journal()
		unmatched, last := map[journal.Position]string{}, j.Start.Seq
		for _, files := range [][]archive.File{series.Fulls, series.Changes} {
			for _, f := range files {
				if f.To.Seq >= j.Start.Seq && f.To != j.Start {
					unmatched[f.To], last = f.Name, max(last, f.To.Seq)
				}
			}
		}
		if len(unmatched) == 0 {
			return nil
		}
		err := v.Entries(ctx, j.Start.Seq, min(last, j.End.Seq), func(e *journal.Entry) error {
			delete(unmatched, e.Position)
			return nil
		}, nil)
		for _, name = range unmatched {
			break
		}
		return err
	})
	return name, err
}

// checkMarker records which copy of the target this member sees. If the last uploader has seen another, the
// files there are of no use here, so a full backup is due.
func (u *uploader) checkMarker(ctx context.Context) error {
	marker, _, err := archive.Mark(ctx, u.target, u.series)
	if err != nil {
		return err
	}
	members := u.Node.Status()
	return u.update(ctx, func(e *edit) {
		old := e.Markers[u.self.ID]
		maps.DeleteFunc(e.Markers, func(id cluster.NodeID, _ string) bool {
			_, exists := members.Member(id)
			return !exists
		})
		for id, m := range e.Markers {
			if m == old { // the members that shared the old marker share the new one
				e.Markers[id] = marker
			}
		}
		e.setMarker(u.self.ID, marker)
		// If this member has seen the last marker itself, then that was deleted. The scrub finds what else is missing.
		if marker != e.Marker && (old == "" || old != e.Marker) {
			e.FullDue, e.Uploaded, e.Inventory = true, nil, inventory{Time: time.Now(), Seq: e.journal.Start.Seq}
		}
		e.Marker = marker
	})
}
