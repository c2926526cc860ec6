package kv

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/etcd/backup"
)

// Backup is a consistent snapshot of a store that can be read and saved elsewhere.
// Until it is closed, it keeps tables on disk that the store has since replaced.
type Backup struct {
	*backup.Image
	s   *Store
	dir string
}

// Backup takes a snapshot. It contains everything that was applied before the call,
// and possibly entries that are applied during the call. Unlike Checkpoint, it may
// be called by any goroutine, concurrently with Apply. Its index and revision are
// read from the snapshot itself. The snapshot may contain partial batches of an
// unfinished Apply call, which are removed when it is opened. The caller must close
// the Backup.
//
// The backup has the format of release 0.1.0, which etcd's tools can't read. See
// [Store.Export] for etcd's format.
func (s *Store) Backup() (*Backup, error) {
	h, err := s.acquire()
	if err != nil {
		return nil, err
	}
	defer h.release()
	h.doneOpening() // a snapshot is consistent, whatever is purged later
	if err := s.flush(h.database); err != nil {
		return nil, err
	}
	b := &Backup{s: s, dir: s.path(fmt.Sprintf("%s%d", backupPrefix, s.backups.Add(1)))}
	if err := b.create(h.database); err != nil {
		if IsDamage(err) {
			s.fail(readError(s.dir, err)) // the backup shares its tables with the store
		}
		return nil, errors.Join(fmt.Errorf("kv: take a backup: %w", err), b.Close())
	}
	return b, nil
}

// backupPrefix is the prefix of directories that contain backups. Open deletes
// those that were left by a crash.
const backupPrefix = "backup-"

func (b *Backup) create(d *database) error {
	disk := b.s.opt.FS
	db := disk.PathJoin(b.dir, snapshotDBDir)
	if err := disk.MkdirAll(b.dir, 0o700); err != nil {
		return err
	}
	if err := d.db.Checkpoint(db); err != nil {
		return err
	}
	files, err := disk.List(db)
	if err != nil {
		return err
	}
	if err := b.s.verifyTables(db, files, func(int) error { return nil }); err != nil {
		return err
	}
	st, err := snapshotState(b.s, db)
	if err != nil {
		return err
	}
	b.Image, err = backup.Open(disk, b.dir, backup.Header{Applied: st.applied, Revision: st.current, Compacted: st.compacted})
	return err
}

// snapshotState reads the applied index and the revisions from a Pebble checkpoint,
// without modifying the checkpoint.
func snapshotState(s *Store, db string) (*state, error) {
	snapshot, err := pebble.Open(db, s.readOnlyOptions())
	if err != nil {
		return nil, readError(db, err)
	}
	st, err := readState(snapshot, nil)
	if IsDamage(err) {
		err = damageIn(db, err)
	}
	return st, errors.Join(err, snapshot.Close())
}

// Close deletes the snapshot. If that fails, the next Open of the store deletes it.
func (b *Backup) Close() error {
	if err := b.s.opt.FS.RemoveAll(b.dir); err != nil {
		return fmt.Errorf("kv: delete a backup: %w", err)
	}
	return nil
}
