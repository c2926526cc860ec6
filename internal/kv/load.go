package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// minFree is the free disk space, in bytes, below which restoring a store from a backup fails.
const minFree = 32 << 20

// Load builds a store snapshot in the empty directory dir, with content supplied by the fill callback. The result can
// be passed to [PrepareFounding], [EditSnapshot] or [InspectSnapshot]. With noHistory, Load compacts the store at its
// last revision, and needs no room for history.
//
// Memory use doesn't grow with the number of keys, and disk use doesn't grow with compacted history. Load fails with an
// error wrapping ENOSPC rather than fill the disk. After an error, dir is empty again.
func Load(ctx context.Context, dir string, noHistory bool, fill func(journal.Loader) error) error {
	scratch := bulk.Scratch{FileBytes: engine.TableBytes, MinFree: minFree}
	return loadWith(ctx, dir, noHistory, scratch, fill)
}

// loadWith is like [Load], but takes the size of temporary files and the minimum free space from scratch's fields.
func loadWith(ctx context.Context, dir string, noHistory bool, scratch bulk.Scratch, fill func(journal.Loader) error) (err error) {
	fs := fsys.FromContext(ctx)
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := fsys.CheckSpace(fs, dir, scratch.MinFree); err != nil {
		return err
	}
	db := filepath.Join(dir, engine.SnapshotDB)
	if err := fsys.Mkdir(fs, db, 0o755); err != nil {
		return fmt.Errorf("kv: load a store: %w", err)
	}
	scratch.FS, scratch.Dir = fs, filepath.Join(dir, engine.TempPrefix+"load")
	defer func() {
		if err = errors.Join(err, fs.RemoveAll(scratch.Dir)); err != nil {
			err = errors.Join(err, fs.RemoveAll(db))
		}
	}()
	if err := fsys.Mkdir(fs, scratch.Dir, 0o700); err != nil {
		return err
	}
	e := engineOf(newTemporary(storefs.For(fs)))
	e.NoMerging = true
	return e.WithSnapshot(dir, func(d *engine.Database) error {
		l := bulk.NewLoader(ctx, e, d, scratch)
		defer l.Close()
		l.NoHistory = noHistory
		if err := fill(l); err != nil {
			return err
		}
		st, err := l.Finish()
		if err != nil {
			return err
		}
		st.Applied = cmp.Or(st.Applied, firstIndex)
		return e.Rewrite(d, st)
	})
}
