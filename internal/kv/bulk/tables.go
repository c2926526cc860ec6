package bulk

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Scratch is a directory for temporary files, on the file system of the database.
type Scratch struct {
	FS        fsys.FS
	Dir       string
	FileBytes int   // size of a table, and of the records that are sorted in memory
	MinFree   int64 // with less free space, writing the next FileBytes fails with ENOSPC
}

// checkSpace returns an error if the disk is nearly full. The disk must not fill up completely: Pebble ends the
// process if it can't write its manifest, and a running member may share the disk.
func (s Scratch) checkSpace() error { return fsys.CheckSpace(s.FS, s.Dir, s.MinFree) }

// Tables writes sorted key-value pairs to SSTables, and ingests the tables into a Pebble database. The caller must
// close it.
type Tables struct {
	scratch Scratch
	name    string // the prefix of the temporary files
	db      *pebble.DB
	options sstable.WriterOptions

	writer *sstable.Writer // of the current table; nil: none
	size   int             // of the current table before compression; the writer may hold that much in memory
	paths  []string
	starts [][]byte // the first key of each table in paths
	cuts   [][]byte // the remaining starts of the tables that were ingested last
}

// Set adds a key-value pair. The keys must ascend until the next call of Ingest.
func (t *Tables) Set(key, value []byte) error {
	// Start a new SSTable at each table boundary of the previous Ingest, and when the key's first byte changes.
	// Otherwise a small table could overlap the whole database, and one compaction would rewrite all of it.
	cut := false
	for len(t.cuts) > 0 && bytes.Compare(t.cuts[0], key) <= 0 {
		cut, t.cuts = true, t.cuts[1:]
	}
	if t.writer == nil || cut || key[0] != t.starts[len(t.starts)-1][0] || t.size >= t.scratch.FileBytes {
		if err := t.startTable(key); err != nil {
			return err
		}
	}
	t.size += len(key) + len(value)
	return t.writer.Set(key, value)
}

func (t *Tables) startTable(first []byte) error {
	if err := t.Close(); err != nil {
		return err
	}
	if err := t.scratch.checkSpace(); err != nil {
		return err
	}
	path := filepath.Join(t.scratch.Dir, fmt.Sprint(t.name, "-", len(t.paths))) // Ingest has removed earlier ones
	w, err := engine.CreateTable(storefs.For(t.scratch.FS), path, t.options)
	if err != nil {
		return err
	}
	t.writer, t.size = w, 0
	t.paths, t.starts = append(t.paths, path), append(t.starts, bytes.Clone(first))
	return nil
}

// Ingest durably moves the key-value pairs into the database. Later calls to Set write to new tables.
func (t *Tables) Ingest(ctx context.Context) error {
	if err := t.Close(); err != nil || len(t.paths) == 0 {
		return err
	}
	paths := t.paths
	t.paths, t.starts, t.cuts = nil, nil, t.starts
	return t.db.Ingest(ctx, paths)
}

// Close closes the SSTable that is being written. It leaves the files in the scratch directory.
func (t *Tables) Close() error {
	w := t.writer
	if t.writer = nil; w == nil {
		return nil
	}
	return w.Close()
}
