package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Regular backups rely on Raft to choose the uploader and to record its progress. This file lets a member back up its
// data without Raft, when the cluster can't commit or the member is stopping. The member only uploads the missing
// files. Stores hold only committed changes, so different members' files may overlap but never conflict.

// saved records how far a member has got in backing up one state of its store on its own. It is not replicated.
type saved struct {
	version, end uint64         // identify the state: the version of the backup record, and the end of the journal
	point        *archive.Point // where the changes on the target end; nil until an attempt has succeeded
	full         *Full          // nil unless the member has taken a full backup
	current      bool           // a quorum has confirmed that point has all acknowledged writes
	err          error          // why the last attempt of saveWhileStuck has failed
}

// errBehind means that the backups already have newer data than this member.
const errBehind = refusal("the target already has newer data than this member; see `muster backup list --from TARGET`")

// readOnly reports whether this member knows that the cluster can't commit writes now.
func (s *backups) readOnly() bool { return s.Node.Glance().Leader == 0 || s.writesRefused() }

// writesRefused reports whether fewer members can store writes than the cluster setting min-copies requires.
func (s *backups) writesRefused() bool {
	d := s.Node.Status().Degraded
	return d != nil && d.Refused
}

// savedSince returns the outcome of the last backup that this member made by itself. The outcome is empty if the store
// or the replicated backup state st has changed since then.
func (s *backups) savedSince(st *state) saved {
	end := s.journal.State().End.Seq
	if own := s.saved.Load(); own != nil && own.version == st.version && own.end == end {
		return *own
	}
	return saved{version: st.version, end: end}
}

// saveWhileStuck is the fallback for when regular uploads are stuck, as after quorum loss. Once the store stops
// changing, it backs up this member's data without help from the other members.
func (s *backups) saveWhileStuck(ctx context.Context) {
	var retry backoff
	var last journal.State
	done := false // nothing is left to do until the journal differs from last
	isOn := func() bool { return s.journal.State().On }
	for s.Changes.Await(ctx, wait.NoTimeout, isOn) && wait.Sleep(ctx, s.ElectionTimeout) == nil {
		st, j := s.current(), s.journal.State()
		if j.Version != last.Version || j.End != last.End {
			last, done, retry = *j, false, backoff{}
			continue
		}
		now := s.uploaderTime(st)
		// Allow a full backup only if one is due anyway, or if the cluster refuses writes because too few members can
		// store them. A missing quorum is not enough, because it may be just an election or a short partition.
		mayTakeFull := s.writesRefused() || !st.nextFull(st.policy.every, now).After(now)
		pending := st.policy.maxLoss > 0 && (!s.allShipped() || !st.LastFile.IsZero())
		abandoned := !s.allShipped() && st.shippingIsLate(now) && !st.uploaderFails() // for example, the disks are full
		if due := s.readOnly() && (pending || mayTakeFull) || abandoned; !due || done || !retry.over() {
			continue
		}
		began := time.Now()
		err := s.runWhile(ctx, func(now *state) bool { return now.version == st.version }, func(ctx context.Context) error {
			_, err := s.saveAlone(ctx, func(restorable bool) bool { return !restorable && mayTakeFull && s.readOnly() })
			return err
		})
		own := s.savedSince(st)
		if err == nil || errors.Is(err, errBehind) {
			own.err = nil
			// The data is backed up, so normally we are done. But while writes are refused for lack of copies, the
			// backup status may still read OK. In that case repeat the attempt periodically, to notice if the backup
			// target fails.
			done, retry = !s.writesRefused(), backoff{until: time.Now().Add(maxCheckInterval)}
		} else if ctx.Err() == nil && !errors.Is(err, context.Canceled) && !s.changedSince(st) {
			if own.err == nil {
				s.Log.Warn("the backups have stopped, and this member has failed to save its data; it keeps trying", "err", err)
			}
			own.err = err
			retry.failed(max(time.Second, time.Since(began)), max(10*time.Second, time.Since(began)))
		}
		s.saved.Store(&own)
	}
}

// saveAtStop backs up the changes that this stopping member has applied, which include all that it has acknowledged. It
// can't rely on the other members, because they may be about to stop too.
func (s *backups) saveAtStop(ctx context.Context) {
	defer s.storeLastCatalog(ctx)
	defer s.saveSafeguardsAtStop(ctx)
	st, end := s.current(), s.journal.State().End.Seq
	if st.policy.maxLoss == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*flushTimeout)
	defer cancel()
	if s.uploader.Load() != nil {
		_ = s.flush(ctx) // saveAlone tries again
	} else if !isShared(st.Markers) && !s.allShipped() { // only the uploader's directory has the earlier files
		s.askForFlush(ctx)
		_ = s.readIndexWithin(ctx, s.briefWait()) // applies the uploader's change of the record
	}
	st = s.current()
	shipped := s.lastShipped.Load() >= end || st.Shipped != nil && st.Shipped.Position.Seq >= end
	if shipped && st.endsGap(st.newest()) && !st.FullDue && st.LastFile.IsZero() || s.savedSince(st).point != nil {
		return
	}
	if _, err := s.saveAlone(ctx, func(restorable bool) bool { return !restorable }); err != nil && !errors.Is(err, errBehind) {
		s.Log.Warn("the last changes were not shipped before the stop; keep the data directory until a running member "+
			"has backed them up", "pending_bytes", s.journal.State().Bytes, "err", err)
	}
}

// serveSave takes a full backup on this member. It has no timeout of its own: the client can cancel the request.
func (s *backups) serveSave(_ context.Context, r *http.Request) (any, error) {
	got, err := s.saveAlone(r.Context(), func(bool) bool { return true })
	if err != nil {
		return nil, refusal("the backup failed: " + err.Error())
	}
	response := Saved{Done: got.full.describe(), Full: got.full, Missing: []string{}}
	if !got.current {
		if err := s.recordUnconfirmed(r.Context()); err != nil {
			return nil, refusal("the backup may lack writes, and the target doesn't record that: " + err.Error())
		}
		response.Missing = append(response.Missing, fmt.Sprintf("writes after revision %d: %s can't confirm that its data "+
			"is current, so repeat the command on each other member that runs", got.full.Revision, got.full.Member))
	}
	return response, nil
}

// saveAlone backs up this member's state without a quorum. It uploads any missing changes, and then asks wantsFull
// whether to take a full backup too, passing true if the state is already restorable. On success, the state is
// restorable.
func (s *backups) saveAlone(ctx context.Context, wantsFull func(restorable bool) bool) (got saved, err error) {
	err = s.saving.do(ctx, func() error {
		st := s.current()
		u := newUploader(s, st)
		series, err := u.openExisting(ctx, st)
		if err != nil {
			return err
		}
		defer u.target.Close()
		until := s.Clock.Now()
		got.current = s.readIndexWithin(ctx, s.briefWait()) == nil
		if now := s.current(); now.On && now.Series == st.Series && now.Settings.Equal(st.Settings) {
			u.epoch = now.Epoch // a stop often changes the uploader
		}
		got.full = s.savedSince(st).full
		return u.view(ctx, s.journal.View, func(ctx context.Context, v journal.View, r *backupRecord) (err error) {
			j := v.Journal()
			foreign, err := r.findForeign(ctx, v, series, cmp.Or(r.Markers[u.self.ID], r.Marker))
			switch {
			case err != nil:
				return err
			case foreign.To.Seq > j.End.Seq && !got.current:
				return errBehind
			case foreign.Name != "" && !got.current:
				return fmt.Errorf("this member doesn't know who has written %s, so its settings may be out of date", foreign.Name)
			case foreign.Name != "":
				return fmt.Errorf("another copy of this cluster has written %s", foreign.Name)
			case !got.current:
				if err := u.checkMissedKeys(ctx, series); err != nil {
					return err
				}
				if until, err = lastKnownCurrent(ctx, v, r, until); err != nil {
					return err
				}
			}
			if now := s.Node.Safeguards(); r.lacks(now) {
				if err := archive.WriteSafeguards(ctx, u.target, u.series, now); err != nil {
					return err
				}
			}
			series = series.Usable().Without(r.isDamaged)
			point, err := u.shipRest(ctx, v, r, series, until)
			if err != nil {
				return err
			}
			err = series.CheckMoment(archive.Moment{Seq: j.End.Seq})
			if wantsFull(err == nil) {
				got.full, err = u.takeUnrecordedFull(ctx, v, until)
			}
			if got.version, got.end, got.point = j.Version, j.End.Seq, &point; err == nil {
				s.saved.Store(&got)
				s.lastShipped.Store(j.End.Seq)
			}
			return err
		})
	})
	return got, err
}

// openExisting opens the backup target and lists this cluster's files. It writes nothing, and fails if the cluster has
// not begun to write backups there.
func (u *uploader) openExisting(ctx context.Context, st *state) (s *archive.Series, err error) {
	switch old, known := st.Disks[u.self.ID]; {
	case !st.On || st.err != nil:
		return nil, cmp.Or[error](st.err, errOff)
	case len(st.Markers) == 0 || st.Owner != ownerOf(u.Node.Status()) || st.Previous != "":
		return nil, errors.New("the cluster has not begun its series of backups yet")
	case known && u.ownDisk().isCopyOf(old):
		return nil, errors.New("this member runs on a copy of the data directory that wrote the backups")
	}
	if u.target, err = u.openTarget(ctx, u.policy.Config, target.Options{Folder: u.series, DataDir: u.DataDir}); err != nil {
		return nil, err
	}
	s, err = archive.ListSeries(ctx, u.target, u.series, archive.Catalog{}) // a stop has time for few requests
	if err == nil && len(s.Fulls) == 0 && !archive.IsSeries(ctx, u.target, u.series) {
		err = fmt.Errorf("%s does not have the series %s", u.target, u.series)
	}
	if err == nil {
		err = u.checkPlain(ctx, st, s)
	}
	// Reading the backup catalog costs a request, so do it in only two cases. If st reports damage, the catalog may
	// list more damaged files. If st lists no catalog writers for this folder, only the catalog itself can show whether
	// it was written under newer settings.
	if err == nil && (len(st.Damage) > 0 || len(st.Writers[cmp.Or(st.Markers[u.self.ID], st.Marker)]) == 0) {
		s.Catalog, err = archive.ReadCatalog(ctx, u.target, u.series, s.Catalogs)
		s.SetCatalog(s.Catalog)
	}
	if err != nil {
		u.target.Close()
	}
	return s, err
}

// checkMissedKeys detects that this member may have missed the setup of backup encryption. It returns an error if the
// newest backup is encrypted but the member has no public key.
func (u *uploader) checkMissedKeys(ctx context.Context, s *archive.Series) error {
	if len(u.policy.Recipients) > 0 {
		return nil
	}
	encrypted, err := s.EndsEncrypted(ctx, u.target, false)
	if encrypted {
		return errors.New("the newest backup is encrypted, but this member has no public key and can't confirm its settings")
	}
	return err
}

// lastKnownCurrent returns the latest time at which the store view v is known to have been up to date, capped at now.
// It uses the newest timestamp in r or in v's pending changes. This is safe because v has applied the command that
// carried the timestamp, and every write acknowledged earlier precedes that command in the log.
func lastKnownCurrent(ctx context.Context, v journal.View, r *backupRecord, now time.Time) (time.Time, error) {
	j, times := v.Journal(), []time.Time{r.shippedUntil(now), r.Inventory.Time, r.Dropped}
	if f := r.newest(); f != nil && f.Position == j.End {
		times = append(times, f.Time)
	} else if j.Start == j.End && r.Dropped.IsZero() && (r.Shipped == nil || r.Shipped.Position != j.End) {
		return now, nil // an old record doesn't say when the journal was dropped, and any earlier time may precede v's last write
	}
	var stamp int64
	err := v.Entries(ctx, j.Start.Seq, j.End.Seq, func(e *journal.Entry) error {
		stamp = max(stamp, e.Stamp)
		return nil
	}, nil)
	if last := slices.MaxFunc(append(times, time.Unix(0, stamp)), time.Time.Compare); last.Before(now) {
		return last, err
	}
	return now, err
}

// shipRest uploads the changes in v that are missing from the backup series s, and adds the new files to s. It returns
// the restore point at the end of the last file.
func (u *uploader) shipRest(
	ctx context.Context, v journal.View, r *backupRecord, s *archive.Series, until time.Time,
) (end archive.Point, _ error) {
	j := v.Journal()
	end = r.startOf(j)
	idle := !r.LastFile.IsZero() // an empty file must record for how long nothing has changed
	for _, f := range s.Changes {
		if seq := end.Position.Seq; f.From.Seq <= seq && (f.To.Seq > seq || f.To.Seq == seq && !f.Time.Before(end.Time)) {
			end, idle = f.Point(), false
		}
	}
	for ; u.policy.maxLoss > 0 && (end.Position != j.End || idle); idle = false {
		f, err := u.writeChanges(ctx, v, end, until)
		if err != nil {
			return end, err
		}
		s.Add(f)
		end = f.Point()
		u.Log.Info("this member has shipped its last changes itself", "file", f.Name, "revision", f.Revision)
	}
	return end, nil
}

// takeUnrecordedFull uploads and verifies a full backup of v, the cluster's state at the given time, without recording
// the backup in the replicated state.
func (u *uploader) takeUnrecordedFull(ctx context.Context, v journal.View, at time.Time) (*Full, error) {
	taken, file, err := u.writeFull(ctx, v, at)
	if err == nil {
		taken.Checked, err = u.verifyFull(ctx, &taken, file)
	}
	if errors.Is(err, archive.ErrDamaged) { // the damage can't be recorded, so the file must go
		return nil, errors.Join(err, u.target.Delete(ctx, file.Name))
	}
	return &taken.Full, err
}
