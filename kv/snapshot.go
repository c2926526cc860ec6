package kv

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// snapshotDBDir is the subdirectory of a snapshot that contains the database. It is
// a subdirectory because Pebble must create the directory of a checkpoint itself.
const snapshotDBDir = "db"

// Prepare implements [statemachine.Preparer]. It flushes the database, so that a
// Checkpoint right afterwards has little left to flush.
func (s *Store) Prepare() error {
	h, err := s.acquire()
	if err != nil {
		return err
	}
	defer h.release()
	return s.flush(h.database)
}

// Checkpoint implements [statemachine.Machine]. The tables in the snapshot are hard
// links.
func (s *Store) Checkpoint(dir string) error {
	h, err := s.acquire()
	if err != nil {
		return err
	}
	defer h.release()
	if err := s.flush(h.database); err != nil {
		return err
	}
	if err := h.db.Checkpoint(s.opt.FS.PathJoin(dir, snapshotDBDir)); err != nil {
		return fmt.Errorf("kv: write snapshot %s: %w", dir, engineError(s.path(h.name), err))
	}
	return nil
}

// Durable implements [statemachine.Machine].
func (s *Store) Durable() (uint64, error) {
	if err := s.failure(); err != nil {
		return 0, err
	}
	h, err := s.acquire()
	if err != nil {
		return 0, err
	}
	defer h.release()
	st, err := h.durable()
	if err != nil {
		return 0, fmt.Errorf("kv: %w", err)
	}
	return st.applied, nil
}

// Restore implements [statemachine.Machine]. It links the snapshot into a new database
// and switches to that database once it is durable. Running reads continue on the old
// database, which is deleted when they have finished. If Restore fails, the store keeps
// its old state. If the disk is full, Restore retries until there is space, unless a sync
// failed.
//
// An empty snapshot directory stands for the empty state, from which a cluster
// starts. If through is greater than 1, an empty directory is refused as damaged.
func (s *Store) Restore(dir string, through uint64) error {
	if err := s.failure(); err != nil {
		return err
	}
	if s.live == nil {
		return ErrClosed
	}
	name, err := nextDBName(s.live.name)
	if err != nil {
		return err
	}
	var d *database
	err = s.room.Retry(func() (err error) {
		if d, err = s.createFromSnapshot(name, dir, through); err != nil {
			err = fmt.Errorf("kv: restore snapshot %s: %w", dir, err)
			err = errors.Join(err, s.opt.FS.RemoveAll(s.path(name)))
			if s.failure() != nil { // the engine could not sync a file
				err = withoutErrno(err)
			}
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := s.writeCurrent(name); err != nil {
		// It is unknown which of the two databases CURRENT names: keep both, so
		// that the next Open can find out.
		s.fail(errors.Join(fmt.Errorf("switch to database %s: %w", name, err), d.db.Close()))
		return s.failure()
	}
	if err := s.applier.attach(d); err != nil {
		s.fail(errors.Join(fmt.Errorf("read database %s: %w", name, err), d.db.Close()))
		return s.failure()
	}
	s.startPurge(d)
	s.removeWhenUnused(s.setLive(d))
	s.hub.Reset(d.state.Load().current)
	return nil
}

// createFromSnapshot durably creates and opens a database with the given name from the
// snapshot in dir. The snapshot's applied index must be >= through.
func (s *Store) createFromSnapshot(name, dir string, through uint64) (*database, error) {
	if err := s.opt.FS.MkdirAll(s.path(name), 0o755); err != nil {
		return nil, err
	}
	empty, err := s.copySnapshot(dir, name)
	if err != nil {
		return nil, err
	}
	if empty && through > 1 {
		return nil, fmt.Errorf("an empty snapshot can't be the state at index %d", through)
	}
	if err := syncDir(s.opt.FS, s.dir); err != nil {
		return nil, err
	}
	d, err := s.openDatabase(name)
	if err != nil {
		return nil, err
	}
	if err = s.removeUnfinished(d); err == nil && empty {
		err = s.writeInitialState(d, through)
	}
	if applied := d.state.Load().applied; err == nil && applied < through {
		err = fmt.Errorf("it contains the state at index %d, want at least %d: this is a different snapshot", applied, through)
	}
	if err != nil {
		return nil, errors.Join(err, d.db.Close())
	}
	return d, nil
}

// writeInitialState durably sets the applied index of the empty database d to the given
// index.
func (s *Store) writeInitialState(d *database, through uint64) error {
	st := emptyState()
	st.applied = through
	a := applier{cached: &cachedState{}}
	if err := a.attach(d); err != nil {
		return err
	}
	if err := a.commit(st); err != nil {
		return err
	}
	return s.flush(d)
}

// copySnapshot durably copies the snapshot in dir to the database with the given name.
// Tables are immutable, so they are hard-linked if possible. empty is true if dir
// contains no files.
func (s *Store) copySnapshot(dir, name string) (empty bool, err error) {
	disk := s.opt.FS
	files, err := disk.List(dir)
	if err != nil {
		return false, err
	}
	if len(files) == 0 {
		return true, nil
	}
	from := disk.PathJoin(dir, snapshotDBDir)
	if files, err = disk.List(from); err != nil {
		return false, err
	}
	slices.Sort(files)
	for _, f := range files {
		src, dst := disk.PathJoin(from, f), s.path(name, f)
		if ext := path.Ext(f); ext == ".sst" || ext == ".blob" {
			err = vfs.LinkOrCopy(disk, src, dst)
		} else {
			err = vfs.Copy(disk, src, dst)
		}
		if err == nil {
			err = syncFile(disk, dst)
		}
		if err != nil {
			return false, err
		}
	}
	return false, syncDir(disk, s.path(name))
}

func syncFile(disk vfs.FS, name string) error {
	f, err := disk.Open(name)
	if err != nil {
		return err
	}
	return syncAndClose(f)
}

// removeWhenUnused closes and deletes a replaced database once it has no readers.
// If this fails, the next Open deletes it.
func (s *Store) removeWhenUnused(d *database) {
	s.retired.Go(func() {
		err := d.closeWhenUnused()
		if err == nil {
			err = s.opt.FS.RemoveAll(s.path(d.name))
		}
		if err != nil {
			s.opt.Logger.Warn("kv: can't delete the replaced database", "dir", s.path(d.name), "err", err)
		}
	})
}
