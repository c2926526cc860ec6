package engine

import (
	"cmp"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Prune durably rewrites d without the history before the given compacted revision. It replaces one SSTable of about
// tableBytes at a time, so it needs little free space. d must be flushed, must have no backup journal, and must not be
// in use. After an error, d must be discarded.
//
// Unless Options.NoMerging is set, a concurrent Pebble compaction may leave a file that is only partly in use.
func (e *Engine) Prune(ctx context.Context, d *Database, compacted int64, tableBytes int) (err error) {
	for from := []byte{0}; from != nil; {
		if from, err = e.prunePart(ctx, d, compacted, from, tableBytes); err != nil {
			return fmt.Errorf("remove the history before revision %d: %w", compacted, err)
		}
	}
	return nil
}

// prunePart removes the compacted history from one key range of d, starting at the Pebble key from. It returns the
// start of the next range, or nil at the end of the database.
func (e *Engine) prunePart(ctx context.Context, d *Database, compacted int64, from []byte, limit int) ([]byte, error) {
	path := e.Path(TempPrefix + "pruned")
	table, err := CreateTable(e.FS, path, e.TableOptions(d))
	if err != nil {
		return nil, err
	}
	defer func() { _ = e.FS.Remove(path) }() // the file is gone if it was ingested
	next, err := mvcc.VisitRetained(d.DB, compacted, from, limit, func(key, value []byte, _ uint64) error {
		return table.Set(key, value)
	})
	if err = cmp.Or(err, table.Close(), ctx.Err()); err != nil {
		return nil, err
	}
	part := pebble.KeyRange{Start: from, End: next}
	if next == nil {
		part.End = []byte{0xff}
	}
	_, err = d.DB.IngestAndExcise(ctx, []string{path}, nil, nil, part)
	return next, err
}
