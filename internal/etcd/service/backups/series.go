package backups

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/wait"
)

// open opens the target, and checks that this cluster can continue its series there.
func (u *uploader) open(ctx context.Context) (err error) {
	if err := u.readIndex(ctx); err != nil { // a restarted member may have been replaced long ago
		return err
	}
	st := u.current()
	if st.Epoch != u.epoch {
		return errReplaced
	}
	opt := target.Options{Create: st.mayCreate(u.self.ID), Folder: u.series, DataDir: u.DataDir}
	if u.target, err = u.openTarget(ctx, u.policy.Config, opt); err != nil {
		return err
	}
	if _, err = u.list(ctx); err != nil {
		u.target.Close()
	}
	return err
}

// list lists the series and checks its marker. If another copy of the cluster has written to the series, list
// starts a new series and returns errReplaced.
func (u *uploader) list(ctx context.Context) (*archive.Series, error) {
	series, err := archive.ReadSeries(ctx, u.target, u.series)
	if err != nil {
		return nil, err
	}
	foreign, err := u.findForeign(ctx, series)
	if err != nil {
		return nil, err
	}
	if foreign == "" {
		return series, u.checkMarker(ctx)
	}
	u.Log.Warn("another copy of this cluster has written to its backups, so this cluster starts a new series", "file", foreign)
	members := u.Node.Status()
	if err := u.update(ctx, func(e *edit) { e.startSeries(newSeriesName(members), members, u.Clock.Now()) }); err != nil {
		return nil, err
	}
	return nil, errReplaced
}

// listExpecting is like list. If expected returns false for the result, it lists once more after a pause,
// because a listing may lag behind the writes, for example on a network file system.
func (u *uploader) listExpecting(ctx context.Context, expected func(*archive.Series) bool) (*archive.Series, error) {
	series, err := u.list(ctx)
	if err != nil || expected(series) {
		return series, err
	}
	if err := wait.Sleep(ctx, min(maxListingLag, u.policy.every, cmp.Or(u.policy.maxLoss, maxListingLag))); err != nil {
		return nil, err
	}
	return u.list(ctx)
}

// maxListingLag is how long a new file may be absent from a listing before it counts as missing.
const maxListingLag = 5 * time.Second

// findForeign returns the name of a file with a state that this cluster never had, or "". Such files exist if the
// members' disks were copied or rolled back, and the other copy of the cluster has continued the series.
func (u *uploader) findForeign(ctx context.Context, series *archive.Series) (name string, err error) {
	if err := u.readIndex(ctx); err != nil { // so that no file of this cluster is newer than the local journal
		return "", err
	}
	err = u.journal.View(ctx, func(ctx context.Context, v journal.View) error {
		j := v.Journal()
		unmatched, last := map[journal.Position]string{}, j.Start.Seq
		for _, files := range [][]archive.File{series.Fulls, series.Changes} {
			for _, f := range files {
				if f.To.Seq >= j.Start.Seq && f.To != j.Start {
					unmatched[f.To], last = f.Name, max(last, f.To.Seq)
				}
			}
		}
		if len(unmatched) == 0 {
			return nil
		}
		err := v.Entries(ctx, j.Start.Seq, min(last, j.End.Seq), func(e *journal.Entry) error {
			delete(unmatched, e.Position)
			return nil
		}, nil)
		for _, name = range unmatched {
			break
		}
		return err
	})
	return name, err
}

// checkMarker records the marker that this member reads. If the last uploader has read another marker, the two
// members don't share the target. This member then can't see the earlier files, so a full backup is due.
func (u *uploader) checkMarker(ctx context.Context) error {
	marker, err := archive.Mark(ctx, u.target, u.series)
	if err != nil {
		return err
	}
	members := u.Node.Status()
	return u.update(ctx, func(e *edit) {
		old := e.Markers[u.self.ID]
		maps.DeleteFunc(e.Markers, func(id cluster.NodeID, _ string) bool {
			_, exists := members.Member(id)
			return !exists
		})
		for id, m := range e.Markers {
			if m == old { // the members that shared the old marker share the new one
				e.Markers[id] = marker
			}
		}
		e.setMarker(u.self.ID, marker)
		// If this member has read the last uploader's marker before, the target is shared and the marker was deleted.
		// The inventory then stays, so that the scrub reports the other missing files.
		if marker != e.Marker && (old == "" || old != e.Marker) {
			e.FullDue, e.Uploaded, e.Inventory = true, nil, inventory{Time: u.Clock.Now(), Seq: e.journal.Start.Seq}
		}
		e.Marker = marker
	})
}
