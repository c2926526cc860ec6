package backups

import "context"

// This file pauses backups while cluster.Status.AvoidWrites is set, which happens when a voter stops in a cluster with
// a witness (a voter without data). As long as nothing is written, the stopped voter stays up to date, and can be
// elected with the witness's vote when it returns. Backups record their progress in the Raft log, so they pause until a
// client writes or the voter returns. They don't pause if there are changes to back up, or if an operator is waiting.

// allShipped reports whether this member knows that all changes to the store have been backed up.
func (s *backups) allShipped() bool {
	j := s.journal.State()
	return j.Start == j.End || s.lastShipped.Load() == j.End.Seq
}

// hasUrgentWork reports whether there is backup work that must not be postponed. That is so if an operator is waiting
// for a backup or a verification. It is also so if a full backup is overdue while incremental backups are off,
// incomplete or damaged, because recent changes may then be in no backup at all.
func (s *backups) hasUrgentWork(st *state) bool {
	j := s.journal.State()
	unbroken := j.On && st.Shipped != nil && st.Shipped.Position.Seq >= j.Start.Seq && st.endsGap(st.Verified)
	return st.NowJob.pending() || st.VerifyJob.pending() || (!unbroken || st.FullDue) && st.fullIsLate(s.uploaderTime(st))
}

// paused reports whether backups are paused because the cluster is avoiding or refusing writes. They pause only if all
// changes have been uploaded and no work is urgent.
func (s *backups) paused() bool {
	return (s.Node.Status().AvoidWrites || s.writesRefused()) && s.allShipped() && !s.hasUrgentWork(s.current())
}

// awaitResume pauses backup work while the cluster refuses writes or cluster.Status.AvoidWrites is set. AvoidWrites is
// ignored if an incremental upload is overdue or other backup work is urgent.
func (s *backups) awaitResume(ctx context.Context) error {
	for ctx.Err() == nil && (s.Node.Status().AvoidWrites || s.writesRefused()) {
		st := s.current()
		if !s.writesRefused() && (!s.allShipped() && st.shippingIsLate(s.Clock.Now()) || s.hasUrgentWork(st)) {
			break
		}
		s.awaitChange(ctx, st, s.ElectionTimeout/2)
	}
	return ctx.Err()
}
