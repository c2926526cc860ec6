package backups

import (
	"context"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// When nothing has changed, the cluster uploads an empty backup file to record that fact. S3 charges ten times as much
// for a write as for a read, so an idle cluster skips most of these uploads. Instead, it reads a small file to test
// that the bucket still works, and notes in its replicated state that the backups are still up to date.

const (
	// maxCheckInterval is the longest time between two test reads of the backup target in an idle cluster.
	maxCheckInterval = 20 * time.Second
	// checkTimeout limits a test read of the backup target.
	checkTimeout = 4 * time.Second
)

// idleInterval returns how often an idle cluster uploads an empty incremental backup to a bucket, to record that
// nothing has changed.
func idleInterval(maxLoss time.Duration) time.Duration {
	return max(maxLoss/2, min(12*maxLoss, 2*time.Minute))
}

// isIdle reports whether the backup target is a bucket, the last upload was empty, and nothing has changed since.
func (s *shipper) isIdle() bool {
	return !s.policy.IsDirectory() && s.last.Name != "" && s.last.Empty() && s.journal.State().End == s.last.To
}

// shipUnlessIdle uploads the pending changes, as ship does. It writes no file if a recent empty file already records
// the current state.
func (s *shipper) shipUnlessIdle(ctx context.Context) error {
	if !s.isIdle() || time.Since(s.wrote) >= idleInterval(s.policy.maxLoss) || !s.targetResponds(ctx) {
		return s.ship(ctx)
	}
	until := s.Clock.Now()
	if err := s.readIndex(ctx); err != nil {
		return err
	}
	if !s.isIdle() {
		return s.ship(ctx)
	}
	return s.update(ctx, func(e *edit) {
		if e.Shipped != nil && e.Shipped.Position == s.last.To && until.After(e.Shipped.Time) {
			if e.LastFile.IsZero() {
				e.LastFile = e.Shipped.Time
			}
			e.Shipped.Time = until
		}
	})
}

// targetResponds reports whether the backup target works. Unless the target was used recently, it tests that by reading
// a small file. The timeout is short, because new writes can't be uploaded while the test runs.
func (s *shipper) targetResponds(ctx context.Context) bool {
	if time.Since(s.checked) < min(2*s.policy.maxLoss, maxCheckInterval)-minPause {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, min(s.policy.maxLoss/2, checkTimeout))
	defer cancel()
	s.checked = time.Now()
	return archive.IsSeries(ctx, s.target, s.series)
}

// restorable returns the newest point that the files on the target can restore, or nil.
func (r *backupRecord) restorable() *archive.Point {
	if r.Shipped == nil {
		return nil
	}
	p := archive.Point(*r.Shipped)
	if !r.LastFile.IsZero() {
		p.Time = r.LastFile
	}
	return &p
}

// shipIfIdle requests an upload if the cluster has been skipping uploads while idle. The uploaded backup file is empty,
// but brings the newest restore point up to date.
func (s *backups) shipIfIdle() {
	if u := s.uploader.Load(); u != nil && !s.current().LastFile.IsZero() {
		u.requestShipping()
	}
}
