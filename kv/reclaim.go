package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/engine"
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
//
// Deprecated: Only muster itself needs it, to compute the server's disk reserve. Use [Store.Size].
func (s *Store) Files() (out Files) {
	measure(s, func(d *engine.Database, m *pebble.Metrics) {
		out = Files{
			Count:     int64(m.Table.Local.LiveCount + m.BlobFiles.Local.LiveCount),
			Bytes:     liveBytes(m),
			Obsolete:  int64(m.Table.Local.ObsoleteSize + m.BlobFiles.Local.ObsoleteSize),
			Unflushed: d.Unflushed.Load(),
			Rewriting: m.Compact.InProgressBytes,
			Rewrites:  m.Compact.Count - m.Compact.MoveCount,
		}
	})
	return out
}

// reclaimStep is about how many bytes of Pebble tables Reclaim rewrites at once. It bounds the extra disk space needed,
// because old tables are deleted only after their replacements are written.
const reclaimStep = 128 << 20

// Reclaim frees the disk space used by compacted history. It waits until that history has been deleted, then rewrites
// the SSTables, and the blob files that hold some of it. This may read and write the whole store, so call it only when
// space is short or on an operator's request. Normally the engine's own compactions are more efficient.
func (s *Store) Reclaim(ctx context.Context) error {
	for {
		if err := s.reclaimLive(ctx); !errors.Is(err, context.Canceled) || ctx.Err() != nil {
			return err
		}
	}
}

// reclaimLive does the work of Reclaim on the current database. If a snapshot replaces that database meanwhile,
// reclaimLive stops and returns context.Canceled. Continuing would keep the obsolete database on disk beside the new
// one, and could fill the disk.
func (s *Store) reclaimLive(ctx context.Context) error {
	if err := s.Purged(ctx); err != nil {
		return err
	}
	// Retry failed Pebble compactions quickly until this call returns. Otherwise the manual compaction below could wait
	// a long time behind one that has failed on a full disk.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return engineOf(s).Use(func(d *engine.Database) error {
		defer d.Hurry()()
		go func() {
			engineOf(s).RetryOften(ctx, d)
			cancel()
		}()
		bounds, err := reclaimBounds(d.DB)
		for i := 1; i < len(bounds) && err == nil; i++ {
			err = d.DB.Compact(ctx, bounds[i-1], bounds[i], true)
		}
		if err == nil {
			err = engineOf(s).RewriteBlobs(ctx, d)
		}
		if err != nil {
			return fmt.Errorf("kv: reclaim space: %w", err)
		}
		return nil
	})
}

// reclaimBounds returns ascending keys that divide the database into the ranges that Reclaim rewrites one at a time.
func reclaimBounds(db *pebble.DB) ([][]byte, error) {
	levels, err := db.SSTables()
	if err != nil {
		return nil, err
	}
	bounds, size := [][]byte{{0}}, uint64(0)
	for _, table := range levels[len(levels)-1] { // the last level has most of the data, in the order of keys
		if size >= reclaimStep {
			bounds, size = append(bounds, bytes.Clone(table.Smallest.UserKey)), 0
		}
		size += table.Size
	}
	return append(bounds, []byte{0xff}), nil
}
