package founding

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// This file finds out while the cluster runs whether an automatic restore would work, so that a fork or a wrong key is
// not first noticed after a loss.

const (
	// checkInterval is the time between two checks that succeed, and recheckInterval the longest after one that fails.
	checkInterval, recheckInterval = 5 * time.Minute, 30 * time.Second
	// progressPoll is the interval at which the settings of the backups are polled.
	progressPoll = time.Second
)

// keepChecking keeps AutoRestoreProblem up to date until ctx ends.
func (f *founding) keepChecking(ctx context.Context) {
	var checked backups.Progress
	var due time.Time
	var pause time.Duration // 0 unless the last check has failed
	for f.Node.Ready(ctx) == nil && wait.Sleep(ctx, progressPoll) == nil {
		now := backups.ProgressAt(f.Member, f.Target)
		if now == checked && time.Now().Before(due) {
			continue
		}
		checked = now
		err := f.check(ctx, now)
		if err == nil || !f.AutoRestore {
			f.AutoRestoreProblem.Store(nil)
			due, pause = time.Now().Add(checkInterval), 0
			continue
		}
		if pause > 0 { // a single check may fail because the uploader merges or deletes files
			f.AutoRestoreProblem.Store(new(diagnose.AutoRestoreWouldFail(f.Target.Location, explain(err))))
		}
		pause = wait.Backoff(pause, progressPoll, recheckInterval)
		due = time.Now().Add(pause)
	}
}

// check returns why this node could not restore the cluster by itself. The backup service reports backups that fail.
func (f *founding) check(ctx context.Context, p backups.Progress) error {
	switch {
	case p.Series != "" && !p.Here:
		const doubt = "backups were switched off, or went to another target or folder"
		return errors.Join(errors.New(doubt), f.recordDoubt(ctx, p, doubt))
	case p.Gap:
		return f.recordDoubt(ctx, p, "backups were interrupted by a migration or a gap, and no full backup has followed")
	case !p.Verified || !f.AutoRestore:
		return nil
	}
	if err := f.CheckToken(); err != nil {
		return err
	}
	t, all, err := f.find(ctx, false)
	if err != nil {
		return err
	}
	defer t.Close()
	if len(all) == 0 {
		return fmt.Errorf("it has no backups of a cluster named %s", f.Cluster)
	}
	s, read, err := f.newest(all)
	if err != nil {
		return err
	}
	if s.ID() != p.Series {
		return fmt.Errorf("it would restore the series %s, and not this cluster's %s", s.Name, p.Series)
	}
	return checkRestorable(ctx, t, s, read)
}

// checkRestorable returns an error if a restore of s would fail for a reason that shows without a download.
func checkRestorable(ctx context.Context, t target.Target, s *archive.Series, read archive.ReadOptions) error {
	if _, err := archive.Predict(ctx, t, s, archive.Moment{}, read); err != nil { // also tries the keys
		return err
	}
	kept, err := archive.ReadSafeguards(ctx, t, s, target.Config{}, target.Options{}, func(error) {}) // the restore warns
	if err == nil && kept == nil {
		return fmt.Errorf("the series %s is incomplete: it lacks the cluster's current policy and authority", s.Name)
	}
	return err
}

// recordDoubt marks the series on this member's target as outdated, because the cluster no longer backs up its writes
// there. Otherwise an automatic restore would silently return old data.
func (f *founding) recordDoubt(ctx context.Context, p backups.Progress, doubt string) error {
	t, err := target.Open(ctx, f.Target, target.Options{FS: f.Files(), Allowed: f.Allowed})
	if err != nil {
		return err
	}
	defer t.Close()
	o, err := archive.ReadOrigin(ctx, t, p.Series)
	if o == nil || o.Doubt != "" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.RequestTimeout)
	defer cancel()
	if _, err := f.Node.ReadIndex(ctx); err != nil || backups.ProgressAt(f.Member, f.Target) != p { // this member may lag
		return err
	}
	o.Doubt = doubt
	return archive.WriteOrigin(ctx, t, *o)
}
