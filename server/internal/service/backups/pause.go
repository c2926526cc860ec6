package backups

import "context"

// Each update of the backup state is a Raft command. While cluster.Status.AvoidWrites is set, a new command would keep
// a stopped member from being elected with the vote of the witness. So backups pause until a client writes or that
// member returns, unless changes need a backup, or an operator is waiting.

// allShipped reports whether this member knows that all changes to the store have been backed up.
func (s *backups) allShipped() bool {
	j := s.journal.State()
	return j.Start == j.End || s.lastShipped.Load() == j.End.Seq
}

// hasUrgentWork reports whether an operator is waiting for a backup or a verification, or whether some changes may
// depend on an overdue full backup. They may if incremental backups are off, incomplete or damaged.
func (s *backups) hasUrgentWork(st *state) bool {
	j := s.journal.State()
	unbroken := j.On && st.Shipped != nil && st.Shipped.Position.Seq >= j.Start.Seq && st.endsGap(st.Verified)
	return st.NowJob.pending() || st.VerifyJob.pending() || (!unbroken || st.FullDue) && st.fullIsLate(s.uploaderTime(st))
}

// paused reports whether backups should wait: the cluster avoids or refuses writes, and no backup work is urgent.
func (s *backups) paused() bool {
	return (s.Node.Status().AvoidWrites || s.writesRefused()) && s.allShipped() && !s.hasUrgentWork(s.current())
}

// awaitResume blocks backup work while the cluster refuses writes, or avoids them (cluster.Status.AvoidWrites). In the
// second case, it returns early if the upload of changes is overdue, or other backup work is urgent.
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
