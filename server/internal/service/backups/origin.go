package backups

import (
	"cmp"
	"context"
	"reflect"
	"slices"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service"
)

// writeOrigin records on the target whose series this is, and which series it replaces, unless the target already says
// so. It comes before the first backup, so that a later founding can't mistake the series for another cluster's.
// current says that the folder has just got a full backup of the current state, which ends any doubt.
func (u *uploader) writeOrigin(ctx context.Context, current bool) error {
	st := u.current()
	stored, err := archive.ReadOrigin(ctx, u.target, u.series)
	if err != nil {
		return err
	}
	o := *cmp.Or(stored, &archive.Origin{})
	o.Cluster, o.Series = u.Node.Status().Cluster, u.series
	if o.Separate = st.Settings.Separate; current {
		o.Doubt = ""
	}
	// Allow twice the regular interval, which leaves time for another member to take over.
	o.Quiet = 2 * cmp.Or(st.policy.maxLoss, st.policy.every/2+st.policy.every/20)
	if o.IdleQuiet = o.Quiet; !st.policy.IsDirectory() {
		o.IdleQuiet += idleInterval(st.policy.maxLoss)
	}
	if stored != nil && reflect.DeepEqual(*stored, o) {
		// Ignore a failed write, so that a new retention takes effect even on a full target. The next pass retries.
		if o.Keep = st.policy.Keep; o.Keep != stored.Keep {
			_ = archive.WriteOrigin(ctx, u.target, o)
		}
		return nil
	}
	if o.Keep = st.policy.Keep; o.Began.IsZero() {
		o.Parent, o.Cause, o.Began = st.Parent, st.Cause, u.Clock.Now().UTC()
	}
	var order *archive.Order
	if stored == nil {
		all, err := archive.FindLineage(ctx, u.target, o.Cluster)
		if err != nil && ctx.Err() == nil {
			// Another series must not prevent backups. Without the ancestor, an automatic restore sees a fork.
			u.Log.Warn("can't read the earlier backups on the target", "err", err)
		}
		all = slices.DeleteFunc(all, func(s *archive.Series) bool { return s.Name == u.series })
		if order, err = all.ReadOrder(ctx, u.target, o.Cluster); err != nil {
			return err
		}
		if o.Ancestors = all.Ancestors(st.Parent); order != nil && st.Parent == "" {
			o.Ancestors = all.Ancestors(order.Replaces...)
		}
	}
	if err = archive.WriteOrigin(ctx, u.target, o); err == nil && order != nil {
		_ = archive.DeleteOrder(ctx, u.target, o.Cluster) // the new series has already ended it
	}
	return err
}

// recordUnconfirmed records on the target that its newest backup may lack acknowledged writes, so that a restore says so.
func (s *backups) recordUnconfirmed(ctx context.Context) error {
	st := s.current()
	t, err := s.openTarget(ctx, st.policy.Config, target.Options{Folder: st.Series})
	if err != nil {
		return err
	}
	defer t.Close()
	o, err := archive.ReadOrigin(ctx, t, st.Series)
	if err != nil {
		return err
	}
	o = cmp.Or(o, &archive.Origin{Cluster: s.Node.Status().Cluster, Series: st.Series})
	o.Unconfirmed = s.Clock.Now().UTC()
	return archive.WriteOrigin(ctx, t, *o)
}

// Progress says how far the backups of a cluster have come in the folder that one member sees on a target.
type Progress struct {
	Series   string // "" if backups were never set
	Here     bool   // backups are on, and go to that folder
	Verified bool   // the series has a verified full backup
	Gap      bool   // the newest writes can't be restored until the next full backup
}

// ProgressAt returns the state of the backups that m has applied, as far as they concern the target c.
func ProgressAt(m *service.Member, c target.Config) Progress {
	r, _ := decodeRecord(m.Store.Journal().State().Record) // the service reports an invalid record
	sameFolder := cmp.Or(r.Markers[m.Node.Glance().Self], r.Marker) == r.Marker
	return Progress{
		Series:   r.Series,
		Here:     r.On && r.Settings.HasAddressOf(Settings{Config: c}) && sameFolder,
		Verified: r.Verified != nil,
		Gap:      r.hasGap(m.Store),
	}
}

// hasGap reports whether store has writes that no files of changes can add to the newest full backup.
func (r *backupRecord) hasGap(store *kv.Store) bool {
	last, start := r.newest(), store.Journal().State().Start.Seq
	dropped := last != nil && r.Shipped != nil && max(r.Shipped.Position.Seq, last.Position.Seq) < start
	return dropped || last != nil && !r.endsGap(last) || store.Migration().ReadOnly()
}
