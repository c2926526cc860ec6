package migration

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// withSnapshot downloads a snapshot of etcd to a temporary file, passes the file to the
// callback, and then deletes the file.
func (s *session) withSnapshot(ctx context.Context, use func(*etcdsnap.File) error) error {
	dir, err := s.Store.MkdirTemp()
	if err != nil {
		return err
	}
	defer func() { _ = s.Files().RemoveAll(dir) }()
	f, err := s.source.snapshot(fsys.NewContext(ctx, s.Files()), dir, "etcd", s.report)
	if err != nil {
		return err
	}
	defer s.report("")
	return use(f)
}

// snapshot downloads a snapshot to dir. name identifies the cluster in messages and in the file's name.
func (r *remote) snapshot(ctx context.Context, dir, name string, report func(activity string)) (*etcdsnap.File, error) {
	path := filepath.Join(dir, name)
	download := snapshot.Download{Conn: r.conn, Progress: func(step string, percent int) {
		report(fmt.Sprintf("%s a snapshot of %s: %d %%", step, name, percent))
	}}
	if _, err := download.SaveAs(ctx, path, ""); err != nil {
		return nil, fmt.Errorf("take a snapshot of %s: %w", name, err)
	}
	f, err := etcdsnap.Open(ctx, path)
	if err == nil && f.ByMuster {
		r.savedQuotas.Store(new(f.Quotas))
	}
	return f, err
}

// copySnapshot brings the local store up to date with the etcd snapshot f. The missing
// revisions are written by several proposals, and the last proposal makes them all
// visible to readers.
func (s *session) copySnapshot(ctx context.Context, f *etcdsnap.File) error {
	w := s.newWriter()
	if f.Revision < max(w.last.Revision, s.revision()) {
		// The local store is ahead of the snapshot. That need not mean that the data differs: a new leader may have
		// copied more during the download. So don't wrap errDiffers. If etcd's revision has really gone back,
		// session.measure notices.
		return fmt.Errorf("the snapshot of etcd ends at revision %d, and muster has later ones", f.Revision)
	}
	s.Log.Info("the migration copies a snapshot", "revision", f.Revision, "bytes", f.Size, "after_revision", w.last.Revision)
	if next := max(w.last.Revision, s.revision()+1); next <= f.Compacted {
		if err := w.copyThrough(ctx, f, next); err != nil {
			return err
		}
		if err := w.deleteMissing(ctx, f, next); err != nil {
			return err
		}
	}
	if err := w.copyThrough(ctx, f, f.Revision); err != nil {
		return err
	}
	if err := s.applyLeases(ctx, f.Leases, nil); err != nil {
		return err
	}
	step := migrationstate.Step{After: w.last, Revision: f.Revision, Compacted: f.Compacted, Auth: &f.Auth, Compared: new(int64)}
	return s.apply(ctx, step)
}

// copyThrough copies puts and deletes from the snapshot f to the local store. It starts
// after the last change already copied, and stops after the given revision.
func (w *writer) copyThrough(ctx context.Context, f *etcdsnap.File, revision int64) error {
	for {
		changes, err := f.Changes(w.last, 8*stepBytes)
		changes = slices.DeleteFunc(changes, func(c etcdsnap.Change) bool { return c.ModRevision > revision })
		if err != nil || len(changes) == 0 {
			return err
		}
		if err := w.write(ctx, changes, 0); err != nil {
			return err
		}
		w.report(fmt.Sprintf("copying the snapshot: revision %d of %d", w.last.Revision, f.Revision))
	}
}

// deleteMissing deletes each local key whose newest version is not in the etcd snapshot f. This catches up on deletes
// that etcd has already compacted away. A key that etcd has only overwritten is deleted too, and comes back when the
// rest of f is copied.
//
// The deletes are written at the given revision. etcd has compacted it, so the readable history doesn't change.
func (w *writer) deleteMissing(ctx context.Context, f *etcdsnap.File, revision int64) error {
	return w.Store.MigratedKeys(func(puts []etcdsnap.Change) error {
		missing, err := f.Missing(puts)
		if err != nil {
			return err
		}
		at := w.last
		for i, c := range missing {
			at = at.Next(revision)
			missing[i] = etcdsnap.Change{KeyValue: &mvccpb.KeyValue{Key: c.Key, ModRevision: revision}, Sub: at.Sub}
		}
		return w.write(ctx, missing, 0)
	})
}
