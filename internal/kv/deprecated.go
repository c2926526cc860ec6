package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
)

// Backup is a consistent snapshot of a store, for copying elsewhere. It pins the store's obsolete SSTables on disk
// until it is closed.
//
// Deprecated: Only muster itself can use its Image, which is of an internal type. Use [Export].
type Backup struct {
	*snapshotv1.Image
	fs  vfs.FS
	dir string
}

// Backup takes a snapshot. It contains everything that was applied before the call,
// and possibly entries that are applied during the call. Unlike Checkpoint, it may
// be called by any goroutine, concurrently with Apply. Its index and revision are
// read from the snapshot itself. The snapshot may contain partial batches of an
// unfinished Apply call, which are removed when it is opened. The caller must close
// the Backup.
//
// Deprecated: Only muster itself can use the result: it has the format of release 0.1.0, which
// etcd's tools can't read, and an internal type. Use [Store.Export].
func (s *Store) Backup() (*Backup, error) {
	if err := s.Prepare(); err != nil {
		return nil, err
	}
	b := &Backup{fs: s.opt.FS, dir: engineOf(s).Path(fmt.Sprint(engine.TempPrefix, s.tempDirs.Add(1)))}
	err := engineOf(s).Use(func(d *engine.Database) error {
		st, err := engineOf(s).VerifiedCheckpoint(d, b.dir)
		if err == nil {
			b.Image, err = snapshotv1.Open(b.fs, b.dir, snapshotv1.Header{Applied: st.Applied, Revision: st.Current, Compacted: st.Compacted})
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("kv: take a snapshot: %w", err), b.Close())
	}
	return b, nil
}

// Close deletes the snapshot. If that fails, the next Open of the store deletes it.
func (b *Backup) Close() error {
	if err := b.fs.RemoveAll(b.dir); err != nil {
		return fmt.Errorf("kv: delete a snapshot: %w", err)
	}
	return nil
}

// ImageInfo is the former name of [SnapshotInfo].
//
// Deprecated: Use [SnapshotInfo].
type ImageInfo = SnapshotInfo

// InspectImage is the former name of [InspectSnapshot].
//
// Deprecated: Use [InspectSnapshot].
func InspectImage(ctx context.Context, fs vfs.FS, dir string) (SnapshotInfo, error) {
	return InspectSnapshot(ctx, fs, dir)
}

// ReadImage is the former name of [ReadSnapshot].
//
// Deprecated: Use [ReadSnapshot].
func ReadImage(fs vfs.FS, dir string, read func(*Store) error) error {
	return ReadSnapshot(fs, dir, read)
}

// EditImage is the former name of [EditSnapshot].
//
// Deprecated: Use [EditSnapshot].
func EditImage(fs vfs.FS, dir string, edit func(s *Store, applied uint64) error) error {
	return EditSnapshot(fs, dir, edit)
}
