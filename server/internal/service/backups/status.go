package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/service"
)

// status returns the status of the backups. Without a quorum it still returns a result, but with OK set to false. It
// fails if this node has not received the cluster's state yet.
func (s *backups) status(ctx context.Context) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*s.ElectionTimeout)
	defer cancel()
	quorumErr := s.readIndex(ctx)
	if quorumErr != nil && s.Node.Glance().Applied == 0 { // its empty store would say that backups are off
		return Status{}, quorumErr
	}
	st := s.current()
	now := s.uploaderTime(st)
	out := Status{
		On: st.On, Settings: st.Settings, Configured: st.Configured, Series: st.Series, Problems: []Problem{},
		PendingBytes: s.journal.State().Bytes, NowJob: st.NowJob, VerifyJob: st.VerifyJob, Holds: st.allHolds(),
		Earlier: st.Earlier, Shipped: st.restorable(), HistoryBytes: s.Store.Journal().Held(),
	}
	out.Settings.Grace = st.Settings.withDefaults().Grace // the commands rely on it, even while backups are off
	for _, r := range s.reasons(st, now) {
		out.Problems = append(out.Problems, Problem{Code: r.Code, Text: r.Text, Next: r.WayOut})
	}
	if quorumErr != nil {
		out.Notes = append(out.Notes, "this member can't reach a quorum, so what it reports may be out of date")
	}
	if st.Verified != nil {
		out.LastFull = &st.Verified.Full
	}
	if !st.On || st.err != nil {
		return out, nil
	}
	out.Time, out.Notes = now, append(out.Notes, s.notesOnClocks()...)
	if st.Shipped != nil && !st.LastFile.IsZero() {
		out.IdleUntil = st.Shipped.Time
	}
	out.NextFull = st.nextFull(st.policy.every, now)
	out.OK = quorumErr == nil && len(out.Problems) == 0 && st.endsGap(st.Verified) && !st.isDamaged(st.Verified.Name)
	if own := s.savedSince(st); own.point != nil {
		out.LastFull, out.PendingBytes = cmp.Or(own.full, out.LastFull), 0
		if st.policy.maxLoss > 0 {
			out.Shipped = own.point
		}
	}
	if out.ReadOnly = quorumErr != nil || s.writesRefused(); out.ReadOnly {
		out.Notes = append(out.Notes, "until the cluster can write again, each member saves its own data to the target")
	} else if s.paused() {
		out.Notes = append(out.Notes, "backups pause while a member is away, until a client writes or a change is overdue")
	}
	if st.Settings.Separate && !isShared(st.Markers) {
		out.Notes = append(out.Notes, notShared)
	}
	if g := st.Gap; g != nil && now.Sub(g.To) < st.policy.keep.Window {
		out.Notes = append(out.Notes, fmt.Sprintf("changes between %s and %s were not backed up; `muster backup list` shows the gap",
			formatTime(g.From), formatTime(g.To)))
	}
	out.Notes = append(out.Notes, st.notesOnFiles(now)...)
	if m, ok := s.Node.Status().Member(st.Uploader); ok {
		out.Member = m.Name
		ctx, cancel := context.WithTimeout(ctx, s.ElectionTimeout/2)
		defer cancel()
		out.Work, _ = ask[*Work](ctx, s, m.ID, request{Work: true}) // the status is useful without it
	}
	return out, nil
}

// notesOnFiles returns the notes about backup files that this cluster can't read or delete.
func (st *state) notesOnFiles(now time.Time) (notes []string) {
	if st.Left != "" && now.Sub(st.Since) < max(st.policy.keep.Window, 7*24*time.Hour) {
		notes = append(notes, st.Left)
	}
	if n := st.Inventory.Archived; n > 0 {
		notes = append(notes, fmt.Sprintf("the bucket has archived %s, which can't be checked or read until restored in S3",
			units.Count(n, "file")))
	}
	if n := st.Inventory.Locked; n > 0 {
		notes = append(notes, fmt.Sprintf("the target refuses to delete %s that the backups no longer need; the cluster keeps trying",
			units.Count(n, "file")))
	}
	return notes
}

func (s *backups) why() []event.Reason {
	st := s.current()
	return s.reasons(st, s.uploaderTime(st))
}

// reasons returns the current backup problems. Upload problems are worded identically on all members, so that `muster
// why` can deduplicate them.
func (s *backups) reasons(st *state, now time.Time) (reasons []event.Reason) {
	if cause := s.notSet.Load(); cause != nil {
		reasons = append(reasons, diagnose.BackupNotSet(*cause))
	}
	if r := s.AutoRestoreProblem.Load(); r != nil {
		reasons = append(reasons, *r)
	}
	if st.err != nil {
		return append(reasons, diagnose.BackupFailing("this member", "read the settings", st.err.Error()))
	}
	if !st.On {
		if st.NotResumed && s.configured.Location == "" { // otherwise the configuration is about to be applied
			reasons = append(reasons, diagnose.BackupNotResumed())
		}
		return reasons
	}
	if err := s.allowed.Check(st.Settings.Config); err != nil {
		reasons = append(reasons, diagnose.BackupNotAllowed(s.Node.Status().Self.Name, err.Error()))
	}
	if st.Settings.CheckKeys() != nil { // the other reasons would only follow from this one
		return append(reasons, diagnose.BackupNeedsKey())
	}
	if cause := s.savedSince(st).err; cause != nil && s.readOnly() {
		reasons = append(reasons, diagnose.BackupFailing("this member", "save its data", errorText(cause)))
	}
	local := len(reasons) // the reasons from here on are about the uploader
	for _, t := range tasks {
		if f, failed := st.Failures[t.code]; failed {
			reasons = append(reasons, diagnose.BackupFailing(f.Member, t.text, f.Error))
			break // further failures usually have the same cause
		}
	}
	reasons = append(reasons, st.sharingReasons(s.Node.Status())...)
	paused := s.paused() // nothing has changed, so nothing is overdue
	switch {
	case st.fullIsLate(now) && st.Verified == nil:
		reasons = append(reasons, diagnose.BackupNone(formatTime(st.Since)))
	case st.fullIsLate(now) && !paused:
		reasons = append(reasons, diagnose.BackupFullOverdue(st.Settings.Every, formatTime(st.Verified.Time)))
	}
	switch j := s.journal.State(); {
	case j.Version == st.version && st.Shipped != nil && st.Shipped.Position.Seq < j.Start.Seq: // the journal was dropped
		reasons = append(reasons, diagnose.BackupGap(formatTime(st.restorable().Time)))
	case st.shippingIsLate(now) && !paused:
		until := st.shippedUntil(now)
		if own := s.savedSince(st); own.point != nil { // other members may still have later changes
			until = own.point.Time
		}
		reasons = append(reasons, diagnose.BackupChangesOverdue(formatTime(until), st.Settings.MaxLoss))
	case st.Gap != nil && !st.endsGap(st.Verified):
		reasons = append(reasons, diagnose.BackupGap(formatTime(st.Gap.From)))
	}
	for _, name := range st.LostHolds {
		reasons = append(reasons, diagnose.BackupHoldLost(name, st.Series))
	}
	for _, e := range st.Earlier {
		for _, name := range e.LostHolds {
			reasons = append(reasons, diagnose.BackupHoldLost(name, e.Series))
		}
	}
	if open := st.openDamage(); len(open) > 0 {
		text := open[0].Text
		if len(open) > 1 {
			text += fmt.Sprintf(" (and %d more)", len(open)-1)
		}
		reasons = append(reasons, diagnose.BackupDamaged(text))
	}
	for i := range reasons[local:] {
		reasons[local+i].Peer = st.Uploader
	}
	return reasons
}

// overdueMargin is added to each deadline, to allow for a change of the uploader and for clock skew.
const overdueMargin = 3 * time.Second

// nearest returns whichever of a and b is closer to now. Taking the later time would be wrong: a bad clock can produce
// a timestamp far in the future, which would hide an overdue backup.
func nearest(now, a, b time.Time) time.Time {
	if now.Sub(a).Abs() < now.Sub(b).Abs() {
		return a
	}
	return b
}

// fullIsLate reports whether the next full backup should have been verified by now.
func (st *state) fullIsLate(now time.Time) bool {
	last, grace := st.Since, st.policy.every/4
	if f := st.Verified; f != nil {
		grace = max(grace, 2*f.Took)
		last = nearest(now, last, f.Time)
	}
	return now.Sub(last).Abs() > st.policy.every+grace+overdueMargin
}

// shippedUntil returns the time up to which changes have been uploaded. Before the first upload, it returns r.Since.
func (r *backupRecord) shippedUntil(now time.Time) time.Time {
	if r.Shipped != nil {
		return nearest(now, r.Since, r.Shipped.Time)
	}
	return r.Since
}

// shippingIsLate reports whether the backups lag behind the cluster by more than the max-loss setting allows.
func (st *state) shippingIsLate(now time.Time) bool {
	return st.policy.maxLoss > 0 && now.Sub(st.shippedUntil(now)).Abs() > st.policy.maxLoss+overdueMargin
}

// formatTime formats t in a form that --at accepts. It uses UTC, so that all members print the same text.
func formatTime(t time.Time) string { return units.FormatTime(t.UTC().Truncate(time.Second)) }

func (s *backups) gauges(gauge service.Gauge) {
	st := s.current()
	gauge("muster_backup_enabled", "Whether the cluster takes backups: 1, or 0.", number(st.On))
	if !st.On && !st.NotResumed && s.notSet.Load() == nil && s.AutoRestoreProblem.Load() == nil {
		return
	}
	reasons := s.reasons(st, s.uploaderTime(st))
	for _, code := range []string{
		reasoncode.BackupFailing, reasoncode.BackupOverdue, reasoncode.BackupDamaged, reasoncode.BackupNotSet, reasoncode.BackupNotAllowed,
		reasoncode.BackupNotShared, reasoncode.BackupNotResumed, reasoncode.AutoRestoreWouldFail,
	} {
		present := slices.ContainsFunc(reasons, func(r event.Reason) bool { return r.Code == code })
		gauge("muster_backup_problem", "Whether backups have the problem with this code: 1, or 0.", number(present), "code", code)
	}
	gauge("muster_backup_pending_bytes", "Size of the changes that are not on the target yet.", float64(s.journal.State().Bytes))
	gauge("muster_backup_history_bytes", "Compacted history that only backups keep on disk. It doesn't count for the quota.",
		float64(s.Store.Journal().Held()))
	gauge("muster_backup_uploader", "Whether this member takes the backups: 1, or 0.", number(s.uploader.Load() != nil))
	if f := st.Verified; f != nil {
		gauge("muster_backup_last_full_timestamp_seconds", "When the newest verified full backup was taken.", float64(f.Time.Unix()))
		gauge("muster_backup_last_full_bytes", "Size of the newest verified full backup on the target.", float64(f.Bytes))
	}
	if p := st.Shipped; p != nil {
		gauge("muster_backup_shipped_timestamp_seconds", "The time up to which all changes are on the target.", float64(p.Time.Unix()))
	}
}

func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
