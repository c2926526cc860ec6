package backups

import "context"

// Each change of the backup record is a command. While the node says to avoid writes, such a command would keep a
// stopped member from leading with the witness. So the record stays as it is until a client writes or that member
// returns, unless changes would otherwise miss the target, or an operator waits.

// allShipped reports whether this member knows that all changes in the journal are on the target.
func (s *backups) allShipped() bool {
	j := s.journal.State()
	return j.Start == j.End || s.lastShipped.Load() == j.End.Seq
}

// hasUrgentWork reports whether an operator waits for a job, or whether a full backup is overdue and the target may
// lack changes without it. It may lack them if only full backups are taken, and after a gap or damage.
func (s *backups) hasUrgentWork(st *state) bool {
	j := s.journal.State()
	unbroken := j.On && st.Shipped != nil && st.Shipped.Position.Seq >= j.Start.Seq && st.endsGap(st.Verified)
	return st.NowJob.pending() || st.VerifyJob.pending() || (!unbroken || st.FullDue) && st.fullIsLate(s.uploaderTime(st))
}

// paused reports whether the backups have nothing to do that is worth a command now.
func (s *backups) paused() bool {
	return (s.Node.Status().AvoidWrites || s.writesRefused()) && s.allShipped() && !s.hasUrgentWork(s.current())
}

// awaitResume waits while the backup record can't or should not be changed. It also waits for pending changes to be
// shipped, but only until they are overdue.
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
