package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/engine"
)

// Files describes the files of a store. Blob files count as tables.
type Files struct {
	Count     int64 // of the tables in use
	Bytes     int64 // size of the tables in use
	Obsolete  int64 // bytes of tables that the store is about to delete
	Unflushed int64 // bytes that are not in a table yet
	Rewriting int64 // bytes of the new tables of merges that are not finished
	Rewrites  int64 // number of merges since the store was opened
}

// Files measures the store's files. All values are 0 while the store is not open.
func (s *Store) Files() (out Files) {
	engineOf(s).Measure(func(d *engine.Database, m *pebble.Metrics) {
		out = Files{
			Count:     int64(m.Table.Local.LiveCount + m.BlobFiles.Local.LiveCount),
			Bytes:     engine.LiveBytes(m),
			Obsolete:  int64(m.Table.Local.ObsoleteSize + m.BlobFiles.Local.ObsoleteSize),
			Unflushed: d.Unflushed.Load(),
			Rewriting: m.Compact.InProgressBytes,
			Rewrites:  m.Compact.Count - m.Compact.MoveCount,
		}
	})
	return out
}

// Reclaim frees all disk space used by compacted history, without pauses. It waits until that history has been deleted,
// then rewrites the SSTables, and the blob files that hold some of it. This may read and write the whole store, so call
// it only when space is short or on an operator's request. The store frees most of that space by itself; see [Store.Used].
func (s *Store) Reclaim(ctx context.Context) error {
	for {
		err := s.Purged(ctx)
		if err == nil {
			err = engineOf(s).Use(func(d *engine.Database) error {
				if err := engineOf(s).Reclaim(ctx, d); err != nil {
					return fmt.Errorf("kv: reclaim space: %w", err)
				}
				return nil
			})
		}
		if !errors.Is(err, context.Canceled) || ctx.Err() != nil { // otherwise a snapshot has replaced the database
			return err
		}
	}
}
