package backups

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
)

const (
	// maxFileBytes is the size of the changes at which a file ends, so that a backlog is shipped in steps.
	maxFileBytes = 64 << 20
	// earlyBytes is the size at which pending changes are shipped without waiting for the interval. At that size
	// the store still has them in memory; see [journal.View].
	earlyBytes = 16 << 20
)

// shipper ships the journal for an uploader.
type shipper struct {
	*uploader
	quorumTimeout time.Duration
	last          archive.File // the last file that this shipper has written
	backlog       bool         // more changes were pending than fit in the last file
}

// shipContinuously ships the changes at intervals of half the maximum loss. That leaves the other half for the
// upload, or for a retry.
func (u *uploader) shipContinuously(ctx context.Context) {
	s := shipper{uploader: u, quorumTimeout: u.RequestTimeout}
	var retry backoff
	var began time.Time
	for u.poll(ctx) {
		large := u.journal.State().Bytes >= min(earlyBytes, u.policy.MaxPending/4)
		due := s.backlog || large || retry.pause > 0 || time.Since(began) >= u.policy.maxLoss/2
		if retry.over() && (u.shipNow.Swap(false) || due) {
			began = time.Now()
			_ = u.attempt(ctx, taskShip, &retry, s.ship)
		}
	}
}

// flushTimeout limits how long a stop of the member, or of the backups, waits for the target. Tests raise it.
var flushTimeout = 2 * time.Second

// flush ships the pending changes once, if this member uploads. It does not wait for the regular shipper, which may
// be waiting for a quorum. If both write a file, one of the two is redundant.
func (s *backups) flush(ctx context.Context) {
	u, j := s.uploader.Load(), s.journal.State()
	if u == nil || !u.isOpen() || u.policy.maxLoss == 0 || j.Start == j.End {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	once := shipper{uploader: u, quorumTimeout: 500 * time.Millisecond}
	if err := once.ship(ctx); once.last.Name == "" {
		s.Log.Warn("the last changes were not shipped", "err", err)
	}
}

// ship writes one file of changes, and trims the journal. If nothing has changed, ship writes an empty file,
// which tells a restore that no changes are missing up to the time of that file.
func (s *shipper) ship(ctx context.Context) error {
	until := s.Clock.Now()
	waiting, cancel := context.WithTimeout(ctx, s.quorumTimeout)
	defer cancel()
	quorumErr := s.readIndex(waiting) // the view then has every write acknowledged before the time above
	var file archive.File
	err := s.view(ctx, s.journal.View, func(ctx context.Context, v journal.View, r *record) (err error) {
		opt := archive.ChangesOptions{WriteOptions: s.writeOptions(), Until: until, Now: s.Clock.Now(), MaxBytes: maxFileBytes}
		if r.Shipped != nil {
			opt.Since = r.Shipped.Time
		}
		j := v.Journal()
		if quorumErr != nil {
			// The quorum may never return, so this member ships its changes once. Other members may have more,
			// so the file must not claim to be complete up to a later time.
			if r.Shipped == nil || j.End == j.Start || s.last.Name != "" && s.last.From == j.Start {
				return quorumErr
			}
			opt.Until = opt.Since
		}
		file, err = archive.WriteChanges(ctx, s.target, v, opt)
		s.backlog = err == nil && file.To != j.End
		return err
	})
	if err != nil {
		return err
	}
	previous := s.last
	s.last = file
	if previous.Name != "" && isEmpty(previous) && previous.To == file.From && previous.Time.Before(file.Time) {
		_ = s.target.Delete(ctx, previous.Name) // otherwise it expires with the next full backup
	}
	if quorumErr != nil {
		return quorumErr
	}
	return s.update(ctx, func(e *edit) {
		e.addShipped(file)
		e.trim = file.To.Seq
	})
}

// addShipped records that a file of changes is on the target. The file may overlap the previous one: flush
// may have shipped meanwhile, or the update for the previous file may have been applied after its timeout.
func (r *record) addShipped(file archive.File) {
	if r.Shipped != nil && file.To.Seq < r.Shipped.Position.Seq {
		return
	}
	if r.Shipped == nil || r.Shipped.Position.Seq < file.From.Seq {
		if r.Shipped != nil {
			from := r.Shipped.Time
			if r.Gap != nil && !r.endsGap(r.newest()) { // no full backup lies between the two gaps
				from = r.Gap.From
			}
			r.Gap = &gap{From: from, To: file.Time}
		}
		r.ChainStart, r.Inventory.Seq = file.From.Seq, file.From.Seq
	}
	r.Shipped = &point{Position: file.To, Revision: file.Revision, Time: file.Time}
}

// awaitShipped waits until the changes up to a position are on the target, or until shipping fails.
func (u *uploader) awaitShipped(ctx context.Context, at journal.Position) error {
	for {
		st := u.current()
		if st.Shipped != nil && st.Shipped.Position.Seq >= at.Seq {
			return nil
		}
		if f, failed := st.Failures[taskShip]; failed {
			return fmt.Errorf("%s can't %s: %s", f.Member, taskShip, f.Error)
		}
		if !u.poll(ctx) {
			return ctx.Err()
		}
	}
}

// isEmpty reports whether f is a file of changes without entries.
func isEmpty(f archive.File) bool { return !f.Full && f.From == f.To }
