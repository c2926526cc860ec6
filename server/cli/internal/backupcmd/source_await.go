package backupcmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// OpenCurrent is like Open, but also waits for the cluster to back up its pending changes. It returns the cluster's
// revision at the time of the call, or 0 with --from. The backups are not guaranteed to reach that revision.
func (b *Source) OpenCurrent(ctx context.Context, s *client.Session) (revision int64, err error) {
	if b.Direct() {
		return 0, b.Open(ctx, s)
	}
	conn := s.Conn()
	defer conn.Close()
	anyKey := undo.Options{Prefix: []byte{0}, OneKey: true}
	revision, err = undo.Revision(ctx, undo.Cluster{KV: pb.NewKVClient(conn)}, anyKey)
	if err != nil {
		return 0, cmp.Or(b.Open(ctx, s), err) // Open explains a lack of permissions
	}
	err = b.Open(ctx, s)
	if b.Moment = (archive.Moment{Revision: revision}); err != nil || b.shipped() {
		return revision, err
	}
	if st, err := s.BackupStatus(ctx); err != nil || len(st.Problems) > 0 { // the next shipment may never come
		return revision, b.requestShipment(ctx, s)
	}
	return revision, b.AwaitMoment(ctx, s)
}

// shipped reports whether the uploaded backups reach the time or revision in b.Moment. A later full backup is not
// enough, because earlier incremental backups may still be waiting for upload.
func (b *Source) shipped() bool {
	at := b.Moment
	if at.Time.IsZero() && at.Revision == 0 {
		return true
	}
	reaches := func(t time.Time, revision int64) bool {
		wrong := !at.Time.IsZero() && time.Until(t)+b.clockLead > maxClockDifference // from a clock that was ahead
		return !t.Before(at.Time) && revision >= at.Revision && !wrong
	}
	contains := func(w archive.Window) bool {
		begun := !w.First.Time.After(at.Time) || w.First.Revision <= at.Revision
		return begun && reaches(w.Last.Time, w.Last.Revision)
	}
	return slices.ContainsFunc(b.Series.Changes, func(f archive.File) bool { return reaches(f.Time, f.Revision) }) ||
		slices.ContainsFunc(b.Series.Windows(), contains)
}

// shipmentMargin is how long a command keeps waiting for the next incremental backup after it is due (--max-loss).
const shipmentMargin = 20 * time.Second

// AwaitMoment waits for the cluster to upload its pending changes up to the time or revision in b.Moment. It returns at
// once if b.Moment has neither, or if no upload is expected. It doesn't fail if the changes never arrive; the later
// read of the backups reports that in detail.
func (b *Source) AwaitMoment(ctx context.Context, s *client.Session) error {
	at := b.Moment.Time
	if at.IsZero() && b.shipped() || time.Until(at) > time.Second {
		return nil
	}
	asked := time.Now()
	st, err := s.BackupStatus(ctx)
	if err != nil || !st.On || st.Series != b.Name {
		return err
	}
	if !at.IsZero() {
		b.compareClock(st.Time, asked, time.Now())
	}
	maxLoss, err := units.ParseDuration(st.Settings.MaxLoss)
	if err != nil || b.shipped() || time.Until(at.Add(b.clockLead)) > shipmentMargin { // err: changes are not shipped
		return nil
	}
	if err := b.requestShipment(ctx, s); err != nil || b.shipped() {
		return err
	}
	cmdline.Printf(b.Process.Err, "That moment is not on the target yet; waiting for the next shipment, at most %v.\n", maxLoss+shipmentMargin)
	pause := min(max(maxLoss/10, 100*time.Millisecond), 5*time.Second)
	for deadline := time.Now().Add(maxLoss + shipmentMargin); !b.shipped() && time.Now().Before(deadline); {
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
		if err := b.followIdleCluster(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// AwaitLatest is like AwaitMoment, but if b.Moment selects the newest state, it asks the cluster to upload any pending
// changes.
func (b *Source) AwaitLatest(ctx context.Context, s *client.Session) error {
	if b.Moment != (archive.Moment{}) {
		return b.AwaitMoment(ctx, s)
	}
	if st, err := s.BackupStatus(ctx); err != nil || st.PendingBytes == 0 {
		return err
	}
	return b.requestShipment(ctx, s)
}

// requestShipment asks the cluster to back up its pending changes now, and lists the backup files again.
func (b *Source) requestShipment(ctx context.Context, s *client.Session) error {
	shipping, cancel := s.Timeout(ctx)
	defer cancel()
	_ = s.Backups().Ship(shipping) // only root may ask
	return b.followIdleCluster(ctx, s)
}

// followIdleCluster avoids waiting for an idle cluster's next upload, which may be minutes away. It lists the backup
// files again. If the cluster reports no change between its last upload and the requested time, b.Moment is moved back
// to that upload, which holds the same state.
func (b *Source) followIdleCluster(ctx context.Context, s *client.Session) error {
	st, statusErr := s.BackupStatus(ctx)
	if err := b.Relist(ctx); err != nil || statusErr != nil || st.Series != b.Name || st.Shipped == nil || b.shipped() {
		return err
	}
	if at := b.Moment.Time; at.After(st.Shipped.Time) && !at.After(st.IdleUntil) {
		b.Moment.Time = st.Shipped.Time.In(at.Location())
		cmdline.Printf(b.Process.Err, "Nothing has changed between %s and %s.\n", cmdline.TimeWithUTC(b.Moment.Time), cmdline.TimeWithUTC(at))
	}
	return nil
}

// maxClockDifference is how far this machine's clock may differ from the cluster's without a warning.
const maxClockDifference = 2 * archive.ClockTolerance

// compareClock checks the local clock against the cluster's time, given the local times before and after it was
// fetched. If the skew exceeds maxClockDifference, compareClock prints a warning and sets b.clockLead.
func (b *Source) compareClock(cluster, before, after time.Time) {
	lead := max(before.Sub(cluster), 0) + min(after.Sub(cluster), 0)
	if lead.Abs() > maxClockDifference && b.clockLead == 0 {
		b.clockLead = lead
		direction := "ahead of"
		if lead < 0 {
			direction = "behind"
		}
		cmdline.Printf(b.Process.Err, "warning: this machine's clock is %v %s the cluster's, by which backups record times\n",
			lead.Abs().Round(time.Second), direction)
	}
}
