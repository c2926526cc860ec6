package kv

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/etcd/backup"
	"github.com/musterhq/muster/kv/internal/engine"
)

// Backup is a consistent snapshot of a store that can be read and saved elsewhere.
// Until it is closed, it keeps tables on disk that the store has since replaced.
//
// Deprecated: Only muster itself can use its Image, which is of an internal type. Use [Export].
type Backup struct {
	*backup.Image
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
	b := &Backup{fs: s.opt.FS, dir: s.engine.Path(fmt.Sprint(engine.TempPrefix, s.backups.Add(1)))}
	err := s.engine.Use(func(d *engine.Database) error {
		st, err := s.engine.Backup(d, b.dir)
		if err == nil {
			b.Image, err = backup.Open(b.fs, b.dir, backup.Header{Applied: st.Applied, Revision: st.Current, Compacted: st.Compacted})
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("kv: take a backup: %w", err), b.Close())
	}
	return b, nil
}

// Close deletes the snapshot. If that fails, the next Open of the store deletes it.
func (b *Backup) Close() error {
	if err := b.fs.RemoveAll(b.dir); err != nil {
		return fmt.Errorf("kv: delete a backup: %w", err)
	}
	return nil
}
