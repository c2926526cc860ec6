package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// SnapshotDB is the subdirectory of a snapshot that contains the database. It is
// a subdirectory because Pebble must create the directory of a checkpoint itself.
const SnapshotDB = "db"

// PrepareCheckpoint flushes d while commands are still being applied. On a slow disk, a burst can fill many
// memtables during one flush, so it repeats the flush a few times until less than Options.FlushBytes is left.
func (e *Engine) PrepareCheckpoint(d *Database) (err error) {
	for range 3 {
		if err = e.FlushPaced(d); err != nil || d.Unflushed.Load() < e.FlushBytes {
			break
		}
	}
	return err
}

// Checkpoint writes a snapshot to dir, with hard links to the tables. It leaves the syncs to the caller, because
// commands are blocked while it runs. Calls must not overlap.
func (e *Engine) Checkpoint(dir string) error {
	return e.Use(func(d *Database) error {
		if err := e.Flush(d); err != nil { // without a WAL, a checkpoint has only flushed data
			return err
		}
		d.checkpointDir.Store(new(e.FS.PathJoin(dir)))
		defer d.checkpointDir.Store(nil)
		return e.writeSnapshot(d, dir)
	})
}

func (e *Engine) writeSnapshot(d *Database, dir string) error {
	if err := d.DB.Checkpoint(e.FS.PathJoin(dir, SnapshotDB)); err != nil {
		return fmt.Errorf("kv: write snapshot %s: %w", dir, engineError(e.Path(d.name), err))
	}
	return nil
}

// backgroundCheckpoint is a checkpoint that [Engine.BeginCheckpoint] has begun.
type backgroundCheckpoint struct {
	dir          string
	beforeCreate func() error // called before each file is created in dir; an error aborts the checkpoint
}

// BeginCheckpoint is like [Engine.Checkpoint], but returns as soon as later commands can't change the snapshot. The
// caller must call finish, which waits until the files are written and synced, or gives up when its context ends.
func (e *Engine) BeginCheckpoint(dir string) (finish func(context.Context) error, err error) {
	var result error
	begun, done := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	running, cancel := context.WithCancel(context.Background())
	go func() {
		defer close(done)
		defer cancel()
		result = e.Use(func(d *Database) error {
			if err := e.Flush(d); err != nil {
				return err
			}
			// Pebble chooses the tables before it creates the first file, and keeps those tables until all are copied.
			beforeCreate := func() error { begin(); return running.Err() }
			d.background.Store(&backgroundCheckpoint{e.FS.PathJoin(dir, SnapshotDB), beforeCreate})
			defer d.background.Store(nil)
			return e.writeSnapshot(d, dir)
		})
	}()
	select {
	case <-begun:
	case <-done:
		if result != nil {
			return nil, result
		}
	}
	return func(ctx context.Context) error {
		defer context.AfterFunc(ctx, cancel)()
		<-done
		return result
	}, nil
}

// Checkpoint is an open, read-only copy of a database.
type Checkpoint struct {
	*pebble.DB
	engine *Engine
	dir    string
}

// WithCheckpoint passes a read-only copy of d to the read callback. The copy includes everything applied so far, and
// has its own small cache. It consists of hard links or copies in dir, which WithCheckpoint creates and afterwards removes.
func (e *Engine) WithCheckpoint(d *Database, dir string, read func(*Checkpoint) error) (err error) {
	if err := e.FlushPaced(d); err != nil {
		return err
	}
	defer func() {
		if IsDamage(err) {
			e.Fail(readError(e.Dir, err)) // the copy shares its tables with the store
		}
		err = errors.Join(err, e.FS.RemoveAll(dir))
	}()
	if err := d.DB.Checkpoint(dir); err != nil {
		return engineError(e.Path(d.name), err)
	}
	db, err := e.openReadOnly(dir)
	if err != nil {
		return readError(dir, err)
	}
	return errors.Join(read(&Checkpoint{db, e, dir}), db.Close())
}

// snapshotState reads the applied index and the revisions from a Pebble checkpoint,
// without modifying the checkpoint.
func (e *Engine) snapshotState(db string) (*State, error) {
	snapshot, err := e.openReadOnly(db)
	if err != nil {
		return nil, readError(db, err)
	}
	st, err := ReadState(snapshot, nil)
	if IsDamage(err) {
		err = damageIn(db, err)
	}
	return st, errors.Join(err, snapshot.Close())
}

// WithSnapshot opens the snapshot in dir, passes its database to the callback, and closes it. e must be a fresh engine.
// Compacted history is not deleted. A missing snapshot is an error.
func (e *Engine) WithSnapshot(dir string, use func(*Database) error) error {
	if _, err := e.FS.Stat(e.FS.PathJoin(dir, SnapshotDB)); err != nil {
		return fmt.Errorf("kv: no snapshot of a store in %s: %w", dir, err)
	}
	return e.WithDatabase(dir, SnapshotDB, use)
}

// WithDatabase is like WithSnapshot for the database with the given name in dir.
func (e *Engine) WithDatabase(dir, name string, use func(*Database) error) error {
	if err := refusePebble(linkedPebble()); err != nil {
		return err
	}
	e.Dir = dir
	e.cache = pebble.NewCache(e.CacheBytes)
	defer e.cache.Unref()
	d, err := e.openDatabase(name)
	if err != nil {
		return fmt.Errorf("kv: %w", err)
	}
	e.setLive(d)
	return errors.Join(use(d), e.setLive(nil).DB.Close(), e.FS.RemoveAll(e.Path(name, "LOCK")))
}

// Restore replaces the database by a copy of the snapshot in dir; see kv.Store.Restore. It calls
// attach before readers can see the new database.
func (e *Engine) Restore(dir string, through uint64, attach func(*Database) error) error {
	if err := e.Writable(); err != nil {
		return err
	}
	name, err := nextDBName(e.live.name)
	if err != nil {
		return err
	}
	var d *Database
	err = e.Room.Retry(func() (err error) {
		if d, err = e.createFromSnapshot(name, dir, through); err != nil {
			err = fmt.Errorf("kv: restore snapshot %s: %w", dir, err)
			err = errors.Join(err, e.FS.RemoveAll(e.Path(name)))
			if e.Failure() != nil { // the engine could not sync a file
				err = withoutErrno(err)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	// Update the file CURRENT only after the new database is durable, so that a crash leaves a complete database.
	if err := e.writeCurrent(name); err != nil {
		// It is unknown which of the two databases CURRENT names: keep both, so
		// that the next Open can find out.
		e.Fail(errors.Join(fmt.Errorf("switch to database %s: %w", name, err), d.DB.Close()))
		return e.Failure()
	}
	if err := attach(d); err != nil {
		e.Fail(errors.Join(fmt.Errorf("read database %s: %w", name, err), d.DB.Close()))
		return e.Failure()
	}
	e.startPurge(d)
	d.readers.Go(func() { e.adjustMemory(d) })
	e.removeWhenUnused(e.setLive(d))
	return nil
}

// createFromSnapshot durably creates and opens a database with the given name from the
// snapshot in dir. The snapshot's applied index must be >= through.
func (e *Engine) createFromSnapshot(name, dir string, through uint64) (*Database, error) {
	if err := e.FS.MkdirAll(e.Path(name), 0o755); err != nil {
		return nil, err
	}
	empty, err := e.copySnapshot(dir, name)
	if err != nil {
		return nil, err
	}
	if empty && through > 1 {
		return nil, fmt.Errorf("an empty snapshot can't be the state at index %d", through)
	}
	if err := SyncDir(e.FS, e.Dir); err != nil {
		return nil, err
	}
	d, err := e.openDatabase(name)
	if err != nil {
		return nil, err
	}
	if err = e.RemoveUnfinished(d); err == nil && empty {
		err = e.Rewrite(d, *emptyState(through))
	}
	if applied := d.State.Load().Applied; err == nil && applied < through {
		err = fmt.Errorf("it contains the state at index %d, want at least %d: this is a different snapshot", applied, through)
	}
	if err != nil {
		return nil, errors.Join(err, d.DB.Close())
	}
	return d, nil
}

// copySnapshot durably copies the snapshot in dir to the database with the given name.
// Tables and blob files are hard-linked if possible. empty is true if dir
// contains no files.
func (e *Engine) copySnapshot(dir, name string) (empty bool, err error) {
	disk := e.FS
	files, err := disk.List(dir)
	if err != nil {
		return false, err
	}
	if len(files) == 0 {
		return true, nil
	}
	from := disk.PathJoin(dir, SnapshotDB)
	if files, err = disk.List(from); err != nil {
		return false, err
	}
	slices.Sort(files)
	for _, f := range files {
		src, dst := disk.PathJoin(from, f), e.Path(name, f)
		if hasBlocks(f) {
			err = vfs.LinkOrCopy(linkFS{disk}, src, dst)
		} else {
			err = vfs.Copy(disk, src, dst)
		}
		if err == nil {
			err = syncAndClose(disk.Open(dst))
		}
		if err != nil {
			return false, err
		}
	}
	return false, SyncDir(disk, e.Path(name))
}

// removeWhenUnused closes and deletes a replaced database once it has no readers.
// If this fails, the next Open deletes it.
func (e *Engine) removeWhenUnused(d *Database) {
	e.retired.Go(func() {
		d.readers.Wait()
		d.purger.stop()
		err := d.DB.Close()
		if err == nil {
			err = e.FS.RemoveAll(e.Path(d.name))
		}
		if err != nil {
			e.Logger.Warn("kv: can't delete the replaced database", "dir", e.Path(d.name), "err", err)
		}
	})
}
