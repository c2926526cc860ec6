package drill

import (
	"context"
	"fmt"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// This file combines backups with a small quota, a short retention and a target that fails.

// These are the settings of the backups in a run with a short retention.
const (
	fullEvery = 30 * time.Second
	keepFor   = 2 * time.Minute // more than the two full backups that are always kept
	maxGrace  = 30 * time.Second
)

func setQuotaAndRetention(_ *run, o *options, d dice) {
	o.setQuota(6 << 20)
	o.backups, o.retention = true, true
	o.add("--backup-to="+backupDir, "--backup-max-loss="+pick(d, "2s", "10s", "30s"),
		fmt.Sprint("--backup-every=", fullEvery), fmt.Sprint("--backup-keep=", keepFor),
		fmt.Sprint("--backup-grace=", pick(d, 5*time.Second, maxGrace)))
}

// breakTarget gives the directory of the backups a fault, until repair is called.
func (e *episode) breakTarget(d dice) (repair func()) {
	fault := pick(d, "full", "read-only", "slow", "hung")
	e.say("the backup target is %s", fault)
	switch fault {
	case "full":
		e.Shared.SetCapacity(crashfs.Capacity{Bytes: 1})
	case "read-only":
		e.Shared.SetHook(func(crashfs.Op) error { return syscall.EROFS })
	case "slow":
		e.SetSharedDelay(8 * time.Second)
	case "hung":
		e.SetSharedDelay(time.Hour)
	}
	return func() {
		e.say("the backup target works again")
		e.Shared.SetCapacity(crashfs.Capacity{})
		e.Shared.SetHook(nil)
		e.SetSharedDelay(0)
	}
}

func failBackupTarget(e *episode, d dice) bool {
	if e.options.backups {
		defer e.breakTarget(d)()
		e.sleep(d.between(2*time.Second, 20*time.Second))
	}
	return e.options.backups
}

// holdBackup holds the newest full backup, which the last checks restore.
func holdBackup(e *episode, d dice) bool {
	client := backups.Client{Admin: e.root.admin(pick(d, e.all()...))}
	hold := archive.Hold{Name: fmt.Sprint("hold-", d.Uint32())}
	return e.options.backups && e.try("backup hold", func(ctx context.Context) error {
		return errorOf(client.Hold(ctx, hold))
	})
}

// outgrowQuota writes and compacts more than the quota while the target fails. No put may be refused, and the
// backups may get no gap.
func outgrowQuota(e *episode, d dice) bool {
	if err := e.writeBeyondQuota(d); err != nil {
		e.fail("with a failing target and a quota: %v", err)
	}
	return true
}

func (e *episode) writeBeyondQuota(d dice) error {
	if _, err := e.awaitShipped(1); err != nil {
		return err
	}
	if d.percent(50) {
		holdBackup(e, d)
	}
	repair := e.breakTarget(d)
	var revisions []int64
	for range e.options.quota * 3 / 2 / historyBytes {
		if err := within(e.ctx, 10*time.Second, e.putHistory); err != nil {
			repair()
			return err
		}
		e.sleep(200 * time.Millisecond)
		last, _ := e.history.revisions()
		revisions = append(revisions, last)
		_ = e.root.compact(e.ctx, e.leader(), 0) // another client may have compacted further
	}
	repair()
	revision := pick(d, revisions...)
	dir, series, err := e.shippedSeries(revision)
	if err != nil {
		return err
	}
	return e.checkMoment(dir, series, archive.Moment{Revision: revision}, revision)
}

// shippedSeries returns the cluster's series once it has a revision.
func (r *run) shippedSeries(revision int64) (target.Target, *archive.Series, error) {
	status, err := r.awaitShipped(revision)
	if err != nil {
		return nil, nil, err
	}
	ctx := r.leader().Context()
	dir, err := target.Open(ctx, target.Config{Location: backupDir}, target.Options{FS: fsys.FromContext(ctx)})
	if err != nil {
		return nil, nil, err
	}
	series, err := archive.ReadSeries(ctx, dir, status.Series)
	return dir, series, err
}

// checkRetention writes slowly until all present files must have been deleted, except for the held ones. Then it
// restores one of the oldest moments that must be kept.
func (r *run) checkRetention() error {
	if !r.options.retention || r.history.abandoned() || r.clockWasWrong.Load() {
		return nil
	}
	_, old, err := r.shippedSeries(1)
	if err != nil {
		return err
	}
	const step = 10 * time.Second
	var points []archive.Point
	for end := time.Now().Add(keepFor + 3*fullEvery + maxGrace + time.Minute); time.Now().Before(end); {
		err := r.retry(func(ctx context.Context) error { return r.root.put(ctx, r.leader(), largePrefix+"history", 10) })
		if err != nil {
			return err
		}
		time.Sleep(step)
		_, newest := r.history.revisions()
		points = append(points, archive.Point{Time: time.Now().Add(-step / 2), Revision: newest})
	}
	dir, series, err := r.shippedSeries(1)
	if err != nil {
		return err
	}
	for f := range old.All {
		isHeld := func(h archive.Hold) bool { return f.Full && h.Position == f.To.Seq }
		_, err := r.Shared.Stat(path.Join(backupDir, f.Name))
		if err == nil && !slices.ContainsFunc(series.Catalog.Holds, isHeld) {
			return fmt.Errorf("%s is still on the target", f.Name)
		}
	}
	r.reach(backupsExpired)
	p := points[slices.IndexFunc(points, func(p archive.Point) bool { return time.Since(p.Time) < keepFor })]
	return r.checkMoment(dir, series, archive.Moment{Time: p.Time}, p.Revision)
}
