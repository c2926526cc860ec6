package backups

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

const (
	// maxFileBytes limits the changes in one incremental backup, so that a backlog is uploaded in several files.
	maxFileBytes = 64 << 20
	// earlyBytes is the size at which pending changes are uploaded at once, ahead of the next periodic upload. It is
	// small enough that the upload can still read them from the store's memory; see [journal.View].
	earlyBytes = 16 << 20
)

// shipper uploads the store's journal of changes to the backup target.
type shipper struct {
	*uploader
	last    archive.File // the last file that this shipper has written
	backlog bool         // more changes were pending than fit in the last file

	wrote, checked time.Time // when last was written, and when the target was last used

}

// shipContinuously uploads the pending changes at intervals of half of Settings.MaxLoss. That leaves the other half for
// the upload, or for a retry.
func (u *uploader) shipContinuously(ctx context.Context) {
	s := shipper{uploader: u}
	var retry backoff
	var began time.Time
	var requests uint64
	for ctx.Err() == nil {
		st := u.current()
		if n := st.NowJob.Requested; n != requests { // the operator may have repaired the target
			requests, retry.until = n, time.Now()
		}
		ship := s.ship
		switch untilDue := time.Until(began.Add(s.interval())); {
		case !retry.over():
			u.awaitChange(ctx, st, retry.remaining())
			continue
		case s.backlog || retry.pause > 0 || s.isUrgent():
			u.shipNow.Store(false)
		case untilDue <= 0:
			ship = s.shipUnlessIdle
		default:
			u.Changes.Await(ctx, untilDue, s.isUrgent)
			continue
		}
		began = time.Now()
		_ = u.attempt(ctx, taskShip, &retry, ship)
		_ = wait.Sleep(ctx, minPause) // limits the number of files while shipping stays urgent
	}
}

// interval returns the time between two regular uploads of the pending changes.
func (s *shipper) interval() time.Duration {
	if s.isIdle() {
		return min(s.policy.maxLoss/2, maxCheckInterval)
	}
	return s.policy.maxLoss / 2
}

// isUrgent reports whether the pending changes must be uploaded before the interval has passed.
func (s *shipper) isUrgent() bool {
	large := s.journal.State().Bytes >= min(earlyBytes, s.policy.MaxPending/4)
	return s.shipNow.Load() || large
}

// requestShipping requests an immediate upload of the pending changes.
func (u *uploader) requestShipping() {
	u.shipNow.Store(true)
	u.Changes.Notify()
}

// flushTimeout is the timeout for an on-demand upload of pending changes to the backup target. A member that is
// stopping allows twice as long for its final upload.
const flushTimeout = 2 * time.Second

// askForFlush asks the member that uploads the backups to upload the pending changes now.
func (s *backups) askForFlush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	_, _ = ask[any](ctx, s, s.current().Uploader, request{Flush: true}) // the record shows the result
}

// flush immediately uploads the pending changes as one file, if this member is the uploader. It may race with the
// periodic upload, which at worst leaves a redundant file.
func (s *backups) flush(ctx context.Context) error {
	u := s.uploader.Load()
	if u == nil || !u.isOpen() || u.policy.maxLoss == 0 || s.paused() {
		return nil
	}
	once := shipper{uploader: u}
	if err := once.write(ctx, s.briefWait()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout) // the quorum may have been lost meanwhile
	defer cancel()
	return once.record(ctx)
}

// briefWait returns how long to wait for a quorum before an urgent upload. The wait is short, so that a stopping member
// still has time to upload.
func (s *backups) briefWait() time.Duration { return min(s.ElectionTimeout/2, flushTimeout/3) }

// ship uploads one incremental backup, and removes its changes from the store's list of pending changes.
func (s *shipper) ship(ctx context.Context) error {
	if s.paused() {
		return nil
	}
	if err := s.write(ctx, s.RequestTimeout); err != nil {
		return err
	}
	return s.record(ctx)
}

// write writes one file of changes, and sets s.last. If nothing has changed, it writes an empty file, which tells a
// restore that no changes are missing up to the time of that file.
func (s *shipper) write(ctx context.Context, quorumTimeout time.Duration) error {
	until := s.Clock.Now()
	if err := s.readIndexWithin(ctx, quorumTimeout); err != nil { // the view then has every write acknowledged by until
		return err
	}
	return s.view(ctx, s.journal.View, func(ctx context.Context, v journal.View, r *backupRecord) error {
		file, err := s.writeChanges(ctx, v, r.startOf(v.Journal()), until)
		if s.backlog = err == nil && file.To != v.Journal().End; err == nil {
			s.last, s.wrote, s.checked = file, time.Now(), time.Now()
			s.lastShipped.Store(file.To.Seq)
		}
		return err
	})
}

// record adds the uploaded file s.last to the replicated backup state, so that its changes are no longer pending.
func (s *shipper) record(ctx context.Context) error {
	if s.paused() {
		return nil
	}
	if s.policy.IsDirectory() && len(s.current().Markers) > 1 {
		// An unmounted disk may uncover a local folder. Keep the changes pending then, for a member that has the disk.
		if err := s.checkFolder(ctx); err != nil {
			return err
		}
	}
	return s.update(ctx, func(e *edit) {
		e.addShipped(s.last)
		e.trim = s.last.To.Seq
	})
}

// startOf returns the restore point at which j's pending changes begin. Its time is that of the last upload.
func (r *backupRecord) startOf(j *journal.State) archive.Point {
	p := archive.Point{Position: j.Start, Revision: j.StartRevision}
	if r.Shipped != nil {
		p.Time = r.Shipped.Time
	}
	return p
}

// writeChanges writes an incremental backup that starts at the given point. v must include all writes acknowledged by
// the given time.
func (u *uploader) writeChanges(ctx context.Context, v journal.View, after archive.Point, until time.Time) (archive.File, error) {
	opt := archive.ChangesOptions{WriteOptions: u.writeOptions(), Since: after.Time, Until: until, MaxBytes: maxFileBytes}
	opt.Now, opt.Clocks = u.timeOfFile(ctx, after.Position, after.Time)
	opt.From, opt.FromRevision = after.Position, after.Revision
	return archive.WriteChanges(ctx, u.target, v, opt)
}

// addShipped records the upload of an incremental backup. The file may overlap the previous one: flush may have run
// concurrently, or the command that recorded the previous file may have timed out and still been applied.
func (r *backupRecord) addShipped(file archive.File) {
	if r.Shipped != nil && file.To.Seq < r.Shipped.Position.Seq {
		return
	}
	if r.Shipped == nil || r.Shipped.Position.Seq < file.From.Seq {
		if r.Shipped != nil {
			from := r.restorable().Time
			if r.Gap != nil && !r.endsGap(r.newest()) { // no full backup lies between the two gaps
				from = r.Gap.From
			}
			r.Gap = &gap{From: from, To: file.Time}
		}
		r.ChainStart, r.Inventory.Seq = file.From.Seq, file.From.Seq
	}
	r.Shipped = new(point(file.Point()))
	r.LastFile = time.Time{}
}

// awaitShipped waits until the changes up to a position are on the backup target, or until shipping fails.
func (u *uploader) awaitShipped(ctx context.Context, at journal.Position) error {
	for {
		st := u.current()
		if st.Shipped != nil && st.Shipped.Position.Seq >= at.Seq && st.LastFile.IsZero() {
			return nil
		}
		u.shipIfIdle()
		if f, failed := st.Failures[taskShip]; failed {
			return fmt.Errorf("%s can't %s: %s", f.Member, taskShip, f.Error)
		}
		if !u.awaitChange(ctx, st, wait.NoTimeout) {
			return ctx.Err()
		}
	}
}
