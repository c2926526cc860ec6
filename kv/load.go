package kv

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv/internal/bulk"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/load"
)

// Load writes a snapshot of a store to the empty directory dir, for [PrepareFounding], [EditImage] and
// [InspectImage]. fill provides the content. Only muster itself can call Load; other programs use [Import].
//
// Its memory use does not depend on the number of keys. Before the disk is completely full, Load
// returns an error that wraps ENOSPC. After an error, dir is empty again.
func Load(ctx context.Context, dir string, fill func(journal.Loader) error) error {
	return loadWith(ctx, dir, bulk.Scratch{FileBytes: 8 << 20, MinFree: 32 << 20}, fill)
}

// loadWith is [Load] with the limits in scratch.
func loadWith(ctx context.Context, dir string, scratch bulk.Scratch, fill func(journal.Loader) error) (err error) {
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
	e := newTemporary(storefs.For(fs)).engine
	e.NoMerging = true
	return e.WithSnapshot(dir, func(d *engine.Database) error {
		l := load.New(ctx, d, scratch, e.TableOptions(d))
		defer l.Close()
		if err := fill(l); err != nil {
			return err
		}
		st, err := l.Finish()
		if err != nil {
			return err
		}
		st.Applied = firstIndex
		return e.Rewrite(d, st)
	})
}
